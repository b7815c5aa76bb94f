//! Random bytes from the operating system.

pub(crate) fn fill(bytes: &mut [u8]) -> Result<(), getrandom::Error> {
    // With a static glibc, the crate `getrandom` needs /dev/urandom, which an empty chroot does not have.
    #[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
    if rustix::rand::getrandom(&mut *bytes, rustix::rand::GetRandomFlags::empty())
        == Ok(bytes.len())
    {
        return Ok(());
    }
    getrandom::fill(bytes)
}

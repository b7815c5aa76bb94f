//! Passes the command's stdin to an internal process, whose own stdin is a socket to its parent.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::process::{Child, Command, Stdio};

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};

/// Spawns the process, and returns it with the parent's end of the socket. The socket's first byte carries `stdin`.
pub(super) fn spawn(process: &mut Command, stdin: impl AsFd) -> io::Result<(Child, UnixStream)> {
    let (parent, child) = UnixStream::pair()?;
    let files = [stdin.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut attached = SendAncillaryBuffer::new(&mut space);
    attached.push(SendAncillaryMessage::ScmRights(&files));
    sendmsg(
        &parent,
        &[IoSlice::new(&[0])],
        &mut attached,
        SendFlags::empty(),
    )?;

    let spawned = process.stdin(OwnedFd::from(child)).spawn();
    // Close this process's copy of the child's end, or the socket would stay open after the child has died.
    process.stdin(Stdio::null());
    Ok((spawned?, parent))
}

/// Returns the `stdin` that was passed to [`spawn`].
pub(super) fn receive() -> io::Result<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut attached = RecvAncillaryBuffer::new(&mut space);
    recvmsg(
        io::stdin(),
        &mut [IoSliceMut::new(&mut [0])],
        &mut attached,
        RecvFlags::empty(),
    )?;
    let input = attached.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut files) => files.next(),
        _ => None,
    });
    let input = input.ok_or_else(|| io::Error::other("the standard input did not arrive"))?;
    fcntl_setfd(&input, FdFlags::CLOEXEC)?;
    Ok(input)
}

//! Detects the server's version, so that a test can check version-specific behaviour instead of being skipped.

use crate::server::binary;
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// The output of `redis-server --version`.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let binary = binary();
    version_output(&binary).unwrap_or_else(|error| {
        panic!(
            "{}: {error}. Run `scripts/test`, which installs it.",
            binary.display()
        )
    })
});

/// The output of `--version`, for example `Redis server v=6.2.14 sha=…`.
fn version_output(binary: &OsStr) -> io::Result<String> {
    let output = Command::new(binary).arg("--version").output()?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The path of a server with this version, such as "6.2". `scripts/setup servers` installs several versions.
pub fn installed(version: &str) -> PathBuf {
    let conda = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/conda");
    let packaged = Path::new(conda).join(format!("redis-{version}/bin/redis-server"));
    let mut candidates = [packaged, "redis-server".into()].into_iter();
    let wanted = format!(" v={version}.");
    let found = candidates.find(|binary| {
        version_output(binary.as_os_str()).is_ok_and(|output| output.contains(&wanted))
    });
    found.unwrap_or_else(|| {
        panic!(
            "there is no redis-server {version} below {conda}, nor on the PATH. \
             Run `scripts/test --tools servers`, which installs several versions."
        )
    })
}

/// Whether the server is older than Redis 7. Locks are then acquired with a script, because `SET` does not accept `NX`
/// together with `GET`.
pub fn is_before_7() -> bool {
    let (_, version) = VERSION.split_once(" v=").unwrap_or_default();
    let major = version.split('.').next();
    let major: u32 = major
        .and_then(|major| major.parse().ok())
        .unwrap_or_else(|| panic!("{:?} contains no version", *VERSION));
    major < 7
}

/// The command that acquires a lock without a fencing token, as [`RedisServer::command_stats`](crate::RedisServer)
/// names it.
pub fn acquire_command() -> &'static str {
    if is_before_7() { "evalsha" } else { "set" }
}

/// The command with which the server can release a lock without a script, if it has one.
pub fn native_release() -> Option<&'static str> {
    let (name, version) = VERSION.split_once(" v=")?;
    let mut numbers = version
        .split('.')
        .map_while(|number| number.parse::<u32>().ok());
    let version = (numbers.next()?, numbers.next()?);
    if name.starts_with("Valkey") {
        (version >= (9, 0)).then_some("delifeq")
    } else {
        (version >= (8, 4)).then_some("delex")
    }
}

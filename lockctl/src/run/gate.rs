//! The gate: a child process that waits until the guard process is watching it, and then executes the command.
//!
//! The gate's stdin is a socket, which first delivers [the real stdin](input), and then a byte that opens the gate.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use nix::sys::signal::SigSet;

use super::group::{Group, internal_command};
use super::input;
use crate::exit::{Exit, SYSTEM};

pub(super) const ROLE: &str = "--internal-gate";

/// Spawns the gate, and returns its process group and the socket that opens it. If the socket is closed without a write,
/// the command never runs.
pub(super) fn spawn(
    command: impl Iterator<Item = OsString>,
    stdin: impl AsFd,
) -> io::Result<(Group, UnixStream)> {
    let (gate, opener) = input::spawn(internal_command(ROLE)?.args(command), stdin)?;
    Ok((Group::of(&gate), opener))
}

/// Waits for the gate to open, then replaces this process with the command. Returns only if the command is not started.
pub(super) fn main(program: &OsStr, arguments: impl Iterator<Item = OsString>) -> Result<(), Exit> {
    // If the guard and `lockctl` are killed together, the kernel still kills at least the command's main process.
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))
        .map_err(io::Error::from)?;
    let input = wait()?.ok_or(Exit::silent(SYSTEM))?;
    let error = Command::new(program).args(arguments).stdin(input).exec();
    Err(cannot_run(program, &error))
}

/// Blocks until the guard opens the gate, and returns the command's stdin. Returns `None` if the socket closes first.
fn wait() -> io::Result<Option<OwnedFd>> {
    SigSet::empty().thread_set_mask()?;
    let input = input::receive()?;
    let is_open = rustix::io::read(io::stdin(), &mut [0])? == 1;
    Ok(is_open.then_some(input))
}

/// Checks that the program exists, searching `PATH` if its name has no slash. Without `PATH`, any such name passes.
pub(super) fn find(program: &OsStr) -> Result<(), Exit> {
    let exists = if program.as_encoded_bytes().contains(&b'/') {
        Path::new(program).is_file()
    } else {
        std::env::var_os("PATH").is_none_or(|path| {
            std::env::split_paths(&path).any(|folder| folder.join(program).is_file())
        })
    };
    exists
        .then_some(())
        .ok_or_else(|| cannot_run(program, &nix::errno::Errno::ENOENT.into()))
}

fn cannot_run(program: &OsStr, error: &io::Error) -> Exit {
    let status = if error.kind() == io::ErrorKind::NotFound {
        127
    } else {
        126
    };
    let has = |byte| program.as_encoded_bytes().contains(&byte);
    let hint = match status {
        127 if has(b'/') && Path::new(program).is_file() => {
            "; the file exists, so check its interpreter and its line endings"
        }
        127 if has(b' ') || has(b'=') || program == "cd" => {
            "; for a line of shell code, write: -- sh -c '…'"
        }
        _ => "",
    };
    Exit::new(
        status,
        format!("cannot run `{}`: {error}{hint}", program.display()),
    )
}

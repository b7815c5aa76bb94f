//! The gate: a child process that waits until the guard process is watching it, and then executes the command.
//!
//! The gate's stdin is a socket that delivers two bytes. The first carries the file descriptor of the real stdin. The
//! second comes from the guard and opens the gate.

use std::ffi::{OsStr, OsString};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use nix::sys::signal::SigSet;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};

use super::group::Group;
use crate::exit::{Exit, SYSTEM};

pub(super) const ROLE: &str = "--internal-gate";

/// Spawns the gate, and returns its process group and the socket that opens it. If the socket is closed without another
/// write, the command never runs.
pub(super) fn spawn(mut gate: Command) -> io::Result<(Group, OwnedFd)> {
    let (opener, socket) = UnixStream::pair()?;
    let input = io::stdin();
    let files = [input.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut attached = SendAncillaryBuffer::new(&mut space);
    attached.push(SendAncillaryMessage::ScmRights(&files));
    sendmsg(
        &opener,
        &[IoSlice::new(&[0])],
        &mut attached,
        SendFlags::empty(),
    )?;
    let child = gate.stdin(OwnedFd::from(socket)).spawn()?;
    Ok((Group::of(&child), opener.into()))
}

/// Waits for the gate to open, then replaces this process with the command. Returns only if the command is not started.
pub(super) fn main(program: &OsStr, arguments: impl Iterator<Item = OsString>) -> Result<(), Exit> {
    // If `lockctl` and the guard are killed together, the kernel still kills at least the command's main process.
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

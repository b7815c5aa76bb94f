//! The guard: a watchdog process that is the command's parent, and kills the command if `lockctl` dies or stays suspended
//! past the deadline.

mod report;
mod watch;

use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::process::{Child, Command};
use std::time::Duration;

use nix::unistd::Pid;

use super::group::Group;
use super::input;
use super::processes::Processes;

pub(super) use report::Report;
pub(super) use watch::{main, now};

pub(super) const ROLE: &str = "--internal-guard";

/// A handle to the guard process. Dropping it closes the socket, which makes the guard kill the command.
pub(super) struct Guard {
    pub(super) process: Child,
    socket: UnixStream,
}

impl Guard {
    /// Spawns the guard, and waits for at most `timeout` until it has spawned the gate. The guard opens the gate once it
    /// receives a deadline in the future.
    pub(super) fn spawn(guard: &mut Command, timeout: Duration) -> io::Result<(Self, Processes)> {
        let (process, socket) = input::spawn(guard, io::stdin())?;
        socket.set_read_timeout(Some(timeout))?;
        let Ok(Report::Started(gate)) = Report::receive(&socket) else {
            return Err(io::Error::other(
                "the guard process did not start the command",
            ));
        };

        // A suspended guard must not block `lockctl`.
        socket.set_nonblocking(true)?;
        let guard = Self { process, socket };
        let processes = Processes::new(Group(Pid::from_raw(gate)), guard.group().0);
        Ok((guard, processes))
    }

    pub(super) fn group(&self) -> Group {
        Group::of(&self.process)
    }

    pub(super) fn kill_at(&mut self, deadline: Duration) -> io::Result<()> {
        let micros = u64::try_from(deadline.as_micros()).map_err(io::Error::other)?;
        // Writes this small are atomic, so the guard never reads a partial deadline.
        self.socket.write_all(&micros.to_le_bytes())
    }

    pub(super) fn next_report(&self) -> Option<Report> {
        Report::receive(&self.socket).ok()
    }
}

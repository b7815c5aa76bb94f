//! Starts copies of `lockctl` in new process groups, and signals those groups.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command};

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;

/// A process group, identified by its leader's process ID.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Group(pub(super) Pid);

impl Group {
    pub(super) fn of(leader: &Child) -> Self {
        Self(Pid::from_raw(leader.id().cast_signed()))
    }

    pub(super) fn signal(self, signal: Signal) {
        // Ignore errors, because all processes in the group may already have exited.
        let _ = killpg(self.0, signal);
    }

    pub(super) fn is_led_by(self, pid: rustix::process::Pid) -> bool {
        self.0.as_raw() == pid.as_raw_nonzero().get()
    }

    pub(super) fn has_leader(self) -> bool {
        kill(self.0, None) != Err(Errno::ESRCH)
    }

    pub(super) fn is_empty(self) -> bool {
        killpg(self.0, None) == Err(Errno::ESRCH)
    }
}

/// Builds a command that starts `lockctl` in an internal `role`, as the leader of a new process group.
pub(super) fn internal_command(role: &str) -> io::Result<Command> {
    // `/proc/self/exe` works even if an upgrade has replaced the executable.
    let mut program = PathBuf::from("/proc/self/exe");
    if !program.exists() {
        let called = std::env::args_os().next().map(PathBuf::from);
        program = std::env::current_exe().or_else(|error| called.ok_or(error))?;
    }
    let mut command = Command::new(program);
    if crate::settings::database_may_be_secret() {
        command.env_remove(crate::settings::DATABASE);
    }
    command.arg0("lockctl").arg(role).process_group(0);
    Ok(command)
}

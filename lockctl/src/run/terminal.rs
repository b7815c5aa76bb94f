//! Lends the foreground of the terminal to the command, as a shell does.

use std::fs::File;
use std::io::{self, IsTerminal};

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getpgrp, tcgetpgrp, tcsetpgrp};

use super::group::Group;

/// Dropping it takes the foreground back.
pub(super) struct Terminal {
    file: File,
    command: Group,
    /// The command gets the foreground before it tries to use the terminal.
    is_offered: bool,
}

/// What has to follow after a signal has stopped the command.
pub(super) enum AfterStop {
    /// The command has got the terminal.
    Continue,
    /// The script or pipe around `lockctl` stops too, until `fg`.
    StopJob,
    /// The stop is not from the terminal.
    Nothing,
}

impl Terminal {
    /// `None`: this process has no terminal.
    pub(super) fn open(command: Group, repeats: bool) -> Option<Self> {
        // In a pipe, a pager may need the terminal. With `--repeat`, `lockctl` has to see Ctrl-C.
        let is_offered = !repeats && io::stdin().is_terminal() && io::stdout().is_terminal();
        let terminal = Self {
            file: open()?,
            command,
            is_offered,
        };
        terminal.offer();
        Some(terminal)
    }

    pub(super) fn offer(&self) {
        if self.is_offered {
            self.lend();
        }
    }

    fn lend(&self) -> bool {
        tcgetpgrp(&self.file) == Ok(getpgrp()) && tcsetpgrp(&self.file, self.command.0).is_ok()
    }

    /// Returns whether the command had the foreground.
    pub(super) fn take_back(&self) -> bool {
        take_from(&self.file, self.command)
    }

    pub(super) fn after_stop(&self, signal: Signal) -> AfterStop {
        if matches!(signal, Signal::SIGTTIN | Signal::SIGTTOU) && self.lend() {
            AfterStop::Continue
        } else if self.take_back() || signal != Signal::SIGSTOP {
            AfterStop::StopJob
        } else {
            AfterStop::Nothing
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.take_back();
    }
}

fn open() -> Option<File> {
    let input = || rustix::io::fcntl_dupfd_cloexec(io::stdin(), 0).map(File::from);
    let file = File::open("/dev/tty").or_else(|_| input()).ok()?;
    tcgetpgrp(&file).is_ok().then_some(file)
}

fn take_from(terminal: &File, command: Group) -> bool {
    tcgetpgrp(terminal) == Ok(command.0) && tcsetpgrp(terminal, getpgrp()).is_ok()
}

/// Gives the terminal to a process in the group of `lockctl`, such as a pager, and continues that process.
/// Returns false if the whole job is in the background.
pub(super) fn return_to_own_group(command: Option<Group>) -> bool {
    let has_foreground = open().is_some_and(|terminal| {
        command.is_some_and(|command| take_from(&terminal, command))
            || tcgetpgrp(&terminal) == Ok(getpgrp())
    });
    if has_foreground {
        signal_own_group(Signal::SIGCONT);
    }
    has_foreground
}

/// Signals `lockctl`, and the script or pipe around it.
pub(super) fn signal_own_group(signal: Signal) {
    let _ = kill(Pid::from_raw(0), signal);
}

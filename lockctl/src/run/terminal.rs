//! Makes the command the terminal's foreground process group, as a shell does.
//!
//! Ctrl-Z also suspends renewal, so the command is killed if `fg` comes too late. Once the command has used the
//! terminal, Ctrl-C ends `--repeat` only if the command dies from it or exits with 130.

use std::fs::File;
use std::io::{self, IsTerminal};

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getpgrp, tcgetpgrp, tcsetpgrp};

use super::group::Group;

/// The controlling terminal, whose foreground can be lent to the command. Dropping this value takes the foreground
/// back.
pub(super) struct Terminal {
    file: File,
    command: Group,
    /// Whether the command gets the foreground up front, instead of only when it tries to use the terminal.
    is_offered: bool,
}

/// What the supervisor must do after a signal has suspended the command.
pub(super) enum AfterSuspension {
    /// Resume the command, which now has the foreground.
    Continue,
    /// Suspend `lockctl` and any calling script or pipeline too, until the user runs `fg`.
    SuspendJob,
    /// Leave the command suspended, because terminal job control did not cause the stop.
    Nothing,
}

impl Terminal {
    /// Opens the controlling terminal, or returns `None` if there is none. An interactive single run gets the
    /// foreground immediately.
    pub(super) fn open(command: Group, repeats: bool) -> Option<Self> {
        // Keep the foreground in a pipeline, where a pager may need it, and with `--repeat`, where `lockctl` must
        // receive Ctrl-C.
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

    /// Takes the foreground back from the command, and returns whether the command had it.
    pub(super) fn take_back(&self) -> bool {
        take_from(&self.file, self.command)
    }

    pub(super) fn after_suspension(&self, signal: Signal) -> AfterSuspension {
        if matches!(signal, Signal::SIGTTIN | Signal::SIGTTOU) && self.lend() {
            AfterSuspension::Continue
        } else if self.take_back() || signal != Signal::SIGSTOP {
            AfterSuspension::SuspendJob
        } else {
            AfterSuspension::Nothing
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

/// Returns the foreground to `lockctl`'s process group and resumes its members, such as a pager. The result is `false`
/// if the whole job is in the background.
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

/// Signals `lockctl`'s own process group, which includes any calling script or pipeline.
pub(super) fn signal_own_group(signal: Signal) {
    let _ = kill(Pid::from_raw(0), signal);
}

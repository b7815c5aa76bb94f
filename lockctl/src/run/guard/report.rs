//! What the guard sends to `lockctl`. Each report is followed by SIGCHLD, which wakes the supervisor.

use std::io::{self, Read};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

#[derive(Clone, Copy)]
pub(in crate::run) enum Report {
    /// The gate has this process ID. This is always the first report.
    Started(i32),
    /// The command has exited or been suspended, with this wait status.
    Changed(i32),
    /// The deadline has passed, so the guard is about to kill the command.
    Expired,
    /// No descendant of the guard is left.
    Childless,
}

impl Report {
    pub(super) fn send(self) {
        let (kind, number) = match self {
            Self::Started(pid) => (0, pid),
            Self::Changed(status) => (1, status),
            Self::Expired => (2, 0),
            Self::Childless => (3, 0),
        };
        let mut bytes = [kind; 5];
        bytes[1..].copy_from_slice(&number.to_le_bytes());
        // One small write is atomic. It fails only if `lockctl` has died, which the guard notices when it reads.
        if rustix::io::write(io::stdin(), &bytes).is_ok() {
            let _ = kill(Pid::parent(), Signal::SIGCHLD);
        }
    }

    pub(super) fn receive(mut socket: impl Read) -> io::Result<Self> {
        let mut bytes = [0; 5];
        socket.read_exact(&mut bytes)?;
        let [kind, number @ ..] = bytes;
        Ok(match kind {
            0 => Self::Started(i32::from_le_bytes(number)),
            1 => Self::Changed(i32::from_le_bytes(number)),
            2 => Self::Expired,
            _ => Self::Childless,
        })
    }
}

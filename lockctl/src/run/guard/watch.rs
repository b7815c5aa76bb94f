//! The work of the guard process, whose stdin is the socket to `lockctl`.

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::thread;
use std::time::Duration;

use nix::sys::signal::SigSet;
use nix::unistd::Pid;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{WaitOptions, wait};
use rustix::time::{ClockId, clock_gettime};

use super::report::Report;
use crate::exit::{Exit, LOST};
use crate::run::group::Group;
use crate::run::processes::{Processes, REAP_TIMEOUT, adopt_orphans};
use crate::run::{gate, input};

/// Returns the monotonic clock's time. Unlike an `Instant`, the value can be sent to another process.
pub(in crate::run) fn now() -> Duration {
    clock_gettime(ClockId::Monotonic)
        .try_into()
        .unwrap_or_default()
}

pub(in crate::run) fn main(command: impl Iterator<Item = OsString>) -> Result<(), Exit> {
    // Block all signals. A service manager sends SIGTERM to every process, but the guard must keep watching while the
    // command shuts down.
    SigSet::all().thread_block().map_err(io::Error::from)?;
    #[cfg(target_os = "linux")]
    nix::sys::prctl::set_name(
        &std::ffi::CString::new(crate::run::processes::GUARD_NAME).map_err(io::Error::from)?,
    )
    .map_err(io::Error::from)?;
    adopt_orphans();

    let (group, opener) = gate::spawn(command, input::receive()?)?;
    let processes = Processes::new(group, Pid::this());
    Report::Started(group.0.as_raw()).send();
    let reaper = thread::Builder::new().spawn(move || reap(group))?;

    let has_expired = matches!(watch(opener), Ok(End::Deadline));
    if has_expired {
        Report::Expired.send();
    }

    let give_up_at = now() + REAP_TIMEOUT;
    processes.kill();
    while !reaper.is_finished() && now() < give_up_at {
        thread::sleep(Duration::from_millis(5));
        processes.kill();
    }
    // After a deadline, `lockctl` is still alive, and names the survivors itself.
    if !reaper.is_finished() && !has_expired {
        processes.warn_of_survivors();
    }
    Err(Exit::silent(LOST))
}

/// Reaps the command and its orphans until none is left, and reports the changes of the command.
fn reap(command: Group) {
    while let Ok(Some((pid, status))) = wait(WaitOptions::UNTRACED) {
        if command.is_led_by(pid) {
            Report::Changed(status.as_raw()).send();
        }
    }
    Report::Childless.send();
}

enum End {
    Deadline,
    SocketClosed,
}

/// Reads deadlines until the latest one has passed or `lockctl` has closed the socket.
fn watch(opener: UnixStream) -> io::Result<End> {
    let input = io::stdin();
    let mut opener = Some(opener);
    loop {
        let mut micros = [0; 8];
        if rustix::io::read(&input, &mut micros)? < micros.len() {
            return Ok(End::SocketClosed);
        }
        let deadline = Duration::from_micros(u64::from_le_bytes(micros));
        if let Some(mut opener) = opener.take_if(|_| now() < deadline) {
            // Open the gate. The write can fail if a signal has already killed the gate process.
            let _ = opener.write(&[0]);
        }
        if !wait_for_input(&input, deadline)? {
            return Ok(End::Deadline);
        }
    }
}

/// Waits until the socket is readable, or returns `false` at the deadline. It is polled even if the deadline has
/// already passed, because newer deadlines may have arrived while the guard was suspended.
fn wait_for_input(input: &io::Stdin, deadline: Duration) -> io::Result<bool> {
    loop {
        let left = deadline.saturating_sub(now());
        // The timeout of `poll` does not count time spent suspended, so wait in short slices.
        let step = (left / 16).max(left.min(Duration::from_millis(5)));
        let timeout = step.try_into().map_err(io::Error::other)?;
        match poll(&mut [PollFd::new(input, PollFlags::IN)], Some(&timeout)) {
            Ok(0) if left.is_zero() => return Ok(false),
            Ok(0) | Err(rustix::io::Errno::INTR) => {}
            Ok(_) => return Ok(true),
            Err(error) => return Err(error.into()),
        }
    }
}

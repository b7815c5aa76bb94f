//! Forwards signals to the command.
//!
//! The signals are blocked, and a dedicated thread waits for them. Installing handlers instead would stop the command
//! from inheriting ignored signals, such as SIGHUP under `nohup`.
//!
//! `HUP`, `INT`, `QUIT`, `TERM`, `USR1`, `USR2`, `ALRM`, `WINCH`, `TSTP` and `CONT` go to the command's process group.
//! The first four also abort `--wait`, and end `--repeat` with status 0. On Linux, these four also reach descendants
//! that have left the group, such as `timeout` in a script, but only `TERM` reaches a *daemon*, which has left the
//! session.
//!
//! A program other than a shell that handles a signal must forward it to such children itself. If it also forwards it
//! within the group, as `-- timeout 60 prog` does, `prog` gets it twice, so use `--max-hold` there.

use std::io;
use std::sync::Arc;

use nix::sys::signal::Signal::{
    SIGALRM, SIGCONT, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU, SIGUSR1,
    SIGUSR2, SIGWINCH,
};
use nix::sys::signal::{SigSet, Signal, raise};
use tokio::sync::watch;

use super::processes::Processes;
use super::terminal::{return_to_own_group, signal_own_group};
use crate::exit::Exit;

/// The signals that ask `lockctl` to terminate, unless it is set to ignore them. Once one has arrived, no further
/// command is started.
const TERMINATION_SIGNALS: [Signal; 4] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM];

const OTHER_SIGNALS: [Signal; 6] = [SIGALRM, SIGCONT, SIGTSTP, SIGUSR1, SIGUSR2, SIGWINCH];

/// The signals that `lockctl`'s whole process group receives when one of its members uses the terminal from the
/// background.
const TTY_SIGNALS: [Signal; 2] = [SIGTTIN, SIGTTOU];

#[derive(Default)]
pub(super) struct Signals(watch::Sender<State>);

#[derive(Default)]
struct State {
    command: Option<Processes>,
    termination: Option<Signal>,
    /// Whether `suspend_job` has requested a suspension that the signal thread has not handled yet.
    is_suspending_job: bool,
}

impl Signals {
    /// Blocks the signals and starts the thread that waits for them. Call this before starting any other thread, so
    /// that all threads inherit the signal mask.
    pub(super) fn listen() -> io::Result<Arc<Self>> {
        let awaited: SigSet = TERMINATION_SIGNALS
            .into_iter()
            .chain(OTHER_SIGNALS)
            .chain(TTY_SIGNALS)
            .collect();
        awaited.thread_block()?;
        let signals = Arc::new(Self::default());
        let receiver = Arc::clone(&signals);
        std::thread::Builder::new().spawn(move || {
            while let Ok(signal) = awaited.wait() {
                receiver.receive(signal);
            }
        })?;
        Ok(signals)
    }

    pub(super) fn receive(&self, signal: Signal) {
        let is_termination = TERMINATION_SIGNALS.contains(&signal) && !is_ignored(signal);
        self.0.send_modify(|state| {
            // SIGTERM stops more processes than a terminal's signal, and systemd can send SIGHUP right after it.
            if is_termination && state.termination != Some(Signal::SIGTERM) {
                state.termination = Some(signal);
            }
            let mut signal = signal;
            if signal == SIGCONT {
                state.is_suspending_job = false;
            } else if TTY_SIGNALS.contains(&signal) {
                if std::mem::take(&mut state.is_suspending_job) {
                    return suspend_this_process();
                }
                if return_to_own_group(state.command.map(|command| command.group)) {
                    return;
                }
                // Suspend the command too, because the shell only offers `fg` once all of the job's processes have
                // stopped.
                signal = SIGTSTP;
            }
            match state.command {
                Some(command) if is_termination => command.terminate_with(signal),
                Some(command) => command.group.signal(signal),
                None if signal == SIGTSTP => suspend_this_process(),
                None => {}
            }
        });
    }

    pub(super) fn forward_to(&self, command: Option<Processes>) {
        self.0.send_modify(|state| state.command = command);
    }

    /// Suspends `lockctl`'s process group, including any calling script or pipeline, until the user runs `fg`.
    pub(super) fn suspend_job(&self) {
        self.0.send_modify(|state| {
            state.is_suspending_job = true;
            signal_own_group(SIGTTIN);
        });
    }

    pub(super) fn is_suspending_job(&self) -> bool {
        self.0.borrow().is_suspending_job
    }

    /// Returns SIGTERM if this process has received it, or else its latest termination signal, if any.
    pub(super) fn termination_signal(&self) -> Option<Signal> {
        self.0.borrow().termination
    }

    /// Fails if this process has received a termination signal.
    pub(super) fn check(&self) -> Result<(), Exit> {
        self.termination_signal()
            .map_or(Ok(()), |signal| Err(Exit::silent(status_after(signal))))
    }

    pub(super) async fn wait_for_termination(&self) {
        let _ = self
            .0
            .subscribe()
            .wait_for(|state| state.termination.is_some())
            .await;
    }

    /// Re-raises SIGINT if Ctrl-C ended the run, because a shell only breaks out of a loop if the program died from the
    /// signal.
    pub(super) fn end_if_interrupted(&self, status: u8) {
        if status == status_after(SIGINT) && self.termination_signal() == Some(SIGINT) {
            let _ = SigSet::from(SIGINT)
                .thread_unblock()
                .and_then(|()| raise(SIGINT));
        }
    }
}

/// Suspends this process with SIGTTIN. SIGSTOP is avoided, because it takes effect even if there is no shell to resume
/// the process.
fn suspend_this_process() {
    let signal = SigSet::from(SIGTTIN);
    let _ = raise(SIGTTIN).and_then(|()| signal.thread_unblock());
    let _ = signal.thread_block();
}

pub(super) fn status_after(signal: Signal) -> u8 {
    128 + signal as u8
}

/// Returns whether this process is set to ignore `signal`, as under `nohup`. The check is needed because Linux delivers
/// a blocked signal to `sigwait` even if it is ignored.
fn is_ignored(signal: Signal) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| mask >> (signal as u8 - 1) & 1 == 1)
}

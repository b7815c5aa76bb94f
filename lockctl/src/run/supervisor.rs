//! One run of the command, from its start until its process group is empty.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use lock_runtime::Lease;
use nix::sys::signal::Signal;
use rustix::process::{WaitOptions, WaitStatus, wait};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use super::group::{Group, this_program};
use super::guard::{Guard, now};
use super::options::Options;
use super::signals::{Signals, status_after};
use super::terminal::{AfterStop, Terminal, signal_own_group};
use super::{environment, gate};
use crate::exit::{Exit, LOST, SYSTEM, warn};

/// How long other processes of the group may run after the command. A `tee` needs a moment for its last lines.
const LINGER: Duration = Duration::from_secs(1);

/// How long to wait for them after SIGKILL. A killed process stays in its group until its parent collects it.
const GIVE_UP: Duration = Duration::from_secs(5);

/// How long `lockctl` stays after a pager may have continued. If it ends before the shell has noticed that, the shell
/// reports the job as stopped.
const SHELL_NOTICES: Duration = Duration::from_millis(100);

pub(super) async fn run(
    lease: Arc<Lease>,
    options: &Options,
    signals: &Signals,
) -> Result<(), Exit> {
    let mut children = signal(SignalKind::child())?;
    let mut run = Supervisor::start(&lease, options)?;
    signals.pass_to(Some(run.group));
    if let Err(exit) = signals.check() {
        run.stop(Stop::Refused(exit.status));
    }
    let status = loop {
        run.collect(signals);
        if let Some(status) = run.finished() {
            break status;
        }
        let pause = run.enforce(&lease, signals);
        tokio::select! {
            _ = children.recv() => {}
            () = lease.lost(), if run.stop.is_none() => {}
            () = sleep(pause) => {}
        }
    };
    // This comes first, because `signals` can only take the terminal from a command that it knows.
    let had_terminal = run.terminal.as_ref().is_some_and(Terminal::take_back);
    signals.pass_to(None);
    if let Some(mut guard) = run.guard.take() {
        // The id of the group may be used again, so the guard must not signal it.
        let _ = guard.process.kill().and_then(|()| guard.process.wait());
    }
    let code = exit_code(status);
    if had_terminal {
        // A pager may have been stopped just now, because it did not have the terminal.
        signal_own_group(Signal::SIGCONT);
        // Only the command has got Ctrl-C. If it handles the signal, it usually exits with the same status. A single run
        // only passes that status on, because the script around it may continue.
        let is_killed = status.terminating_signal().is_some();
        if code == status_after(Signal::SIGINT)
            && (is_killed || options.repeat)
            && signals.check().is_ok()
        {
            signals.receive(Signal::SIGINT);
            signal_own_group(Signal::SIGINT);
        }
    }
    if run.has_asked_for_terminal {
        sleep(SHELL_NOTICES).await;
    }
    if run.has_killed_others && !options.quiet {
        warn("background processes of the command were killed; let the command wait for them");
    }
    match run.stopped_by {
        Some(Stop::Lost) => Err(run.lost(&lease, options).await),
        Some(Stop::NoGuard) => Err(Exit::new(
            SYSTEM,
            "the command was killed, because its guard process died",
        )),
        Some(Stop::Refused(status)) => Err(Exit::silent(status)),
        None => {
            if let Some(signal) = run.asked_to_end
                && code == 0
                && options.is_job()
                && !options.quiet
            {
                warn(&format!(
                    "the command exited with 0 after {signal}, so the job has succeeded; if it stops halfway, exit with another status"
                ));
            }
            Exit::unless(code == 0, code)
        }
    }
}

/// Why `lockctl` ends the command.
#[derive(Clone, Copy)]
enum Stop {
    Lost,
    NoGuard,
    /// A signal came before the start. Contains the exit status.
    Refused(u8),
}

/// All points in time are those of [`now`].
struct Supervisor {
    group: Group,
    /// `None`: it has died.
    guard: Option<Guard>,
    terminal: Option<Terminal>,
    started: Duration,
    /// The longest remaining time of the lease so far, which is about the TTL.
    ttl: Duration,
    /// When the group is killed. `None`: the gate is still closed.
    deadline: Option<Duration>,
    /// The command has used the terminal without having the foreground.
    has_asked_for_terminal: bool,
    /// When a stopped command continues.
    resume: Option<Duration>,
    stop: Option<Stop>,
    /// The value of `stop` when the command ended. A later loss does not change its result.
    stopped_by: Option<Stop>,
    /// A signal to `lockctl` that came before the command ended.
    asked_to_end: Option<Signal>,
    /// Other processes of the group did not end with the command.
    has_killed_others: bool,
    /// How and when the command ended.
    ended: Option<(WaitStatus, Duration)>,
}

impl Supervisor {
    fn start(lease: &Lease, options: &Options) -> io::Result<Self> {
        let (started, ttl) = (now(), lease.remaining());
        // Process 1 of a container may never collect orphans. Without this, the wait for them lasts until `GIVE_UP`.
        #[cfg(target_os = "linux")]
        let _ = nix::sys::prctl::set_child_subreaper(true);
        let mut command = this_program(gate::ROLE)?;
        command.args(&options.command);
        if !options.pass_nodes {
            environment::hide_passwords(&mut command);
        }
        environment::describe_lease(&mut command, lease, options.permits.is_some());
        let (group, opener) = gate::spawn(command)?;
        Ok(Self {
            group,
            guard: Some(Guard::spawn(group, opener)?),
            terminal: Terminal::open(group, options.repeat),
            started,
            ttl,
            deadline: None,
            has_asked_for_terminal: false,
            resume: None,
            stop: None,
            stopped_by: None,
            asked_to_end: None,
            has_killed_others: false,
            ended: None,
        })
    }

    /// The time from SIGKILL to the end of the lease.
    fn margin(&self) -> Duration {
        self.ttl / 10
    }

    /// The time from SIGTERM to SIGKILL.
    fn grace(&self) -> Duration {
        self.ttl / 5
    }

    /// Collects every child that has ended, as process 1 has to.
    fn collect(&mut self, signals: &Signals) {
        let mut ended = None;
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
            let is = |group: Group| group.0.as_raw() == pid.as_raw_nonzero().get();
            match status.stopping_signal().map(Signal::try_from) {
                Some(Ok(signal)) if is(self.group) => self.follow_stop(signal, signals),
                None if is(self.group) => ended = Some(status),
                None if self
                    .guard
                    .take_if(|guard| is(Group::of(&guard.process)))
                    .is_some() =>
                {
                    let is_late = status.exit_status() == Some(LOST.into());
                    self.group.signal(Signal::SIGKILL);
                    // If the guard has killed the command, the status of the command shows that.
                    if !is_late {
                        self.stop(Stop::NoGuard);
                    }
                }
                _ => {}
            }
        }
        if let Some(status) = ended {
            let is_late =
                self.guard.is_none() || self.deadline.is_some_and(|deadline| deadline <= now());
            let was_killed = is_killed_by(status, Signal::SIGKILL);
            self.stopped_by = match self.stop {
                None if was_killed && is_late => Some(Stop::Lost),
                Some(Stop::NoGuard) if status.exit_status() == Some(0) => None,
                stop => stop,
            };
            self.asked_to_end = signals.ending();
            self.ended = Some((status, now()));
        }
    }

    /// A signal has stopped the command.
    fn follow_stop(&mut self, signal: Signal, signals: &Signals) {
        match self.terminal.as_ref().map(|it| it.after_stop(signal)) {
            Some(AfterStop::Continue) => self.has_asked_for_terminal = true,
            Some(AfterStop::StopJob) => signals.stop_job(),
            Some(AfterStop::Nothing) | None => return,
        }
        // Without a shell, the command may be stopped again at once.
        self.resume = Some(now() + Duration::from_millis(20));
    }

    /// The status of the command, if the lock may be released.
    fn finished(&mut self) -> Option<WaitStatus> {
        let (status, at) = self.ended?;
        let waited = now().saturating_sub(at);
        if self.group.is_empty() {
            return Some(status);
        }
        // If the group has got a signal, a shell ends at once, but its children may still clean up.
        let linger = if status.signaled() || self.stop.is_some() {
            self.grace().max(LINGER)
        } else {
            LINGER
        };
        if waited >= linger {
            self.has_killed_others = true;
            self.group.signal(Signal::SIGKILL);
        }
        (waited >= linger + GIVE_UP).then(|| {
            warn("the command has left processes that do not end");
            status
        })
    }

    /// Follows the lease, and stops the command near its end. Returns the time until the next look.
    fn enforce(&mut self, lease: &Lease, signals: &Signals) -> Duration {
        self.ttl = self.ttl.max(lease.remaining());
        // The clock is read first, so a pause between the two can only make the deadline earlier.
        let time = now();
        let renewed = (time + lease.remaining()).saturating_sub(self.margin());
        if self.stop.is_none() {
            if renewed <= time + self.grace() || self.deadline.is_some_and(|old| old <= time) {
                self.stop(Stop::Lost);
            } else if self
                .deadline
                .is_none_or(|old| renewed > old + Duration::from_millis(1))
            {
                self.deadline = Some(renewed);
                if self
                    .guard
                    .as_mut()
                    .is_some_and(|guard| guard.kill_at(renewed).is_err())
                {
                    self.stop(Stop::NoGuard);
                }
            }
        }
        let step = (self.ttl / 30).max(Duration::from_millis(1));
        let left = self.deadline.unwrap_or_default().saturating_sub(now());
        if left.is_zero() {
            self.group.signal(Signal::SIGKILL);
        } else if !signals.is_stopping_job() && self.resume.take_if(|at| *at <= time).is_some() {
            self.terminal.iter().for_each(Terminal::offer);
            self.group.signal(Signal::SIGCONT);
        }
        if left.is_zero() || self.resume.is_some() || self.ended.is_some() {
            return step.min(Duration::from_millis(10));
        }
        step.min(left.checked_sub(self.grace()).unwrap_or(left))
    }

    /// The deadline never grows after this, even if a renewal succeeds.
    fn stop(&mut self, reason: Stop) {
        let time = now();
        let latest = match reason {
            Stop::Lost => time + self.grace(),
            Stop::NoGuard | Stop::Refused(_) => time,
        };
        let deadline = self.deadline.unwrap_or_default().min(latest);
        if time < deadline {
            self.group.ask_to_end(Signal::SIGTERM);
        }
        self.deadline = Some(deadline);
        self.stop.get_or_insert(reason);
    }

    async fn lost(&self, lease: &Lease, options: &Options) -> Exit {
        let reach = now().saturating_sub(self.started) + self.ttl;
        let reason = if options.no_extend {
            "--ttl is nearly over, and --no-extend is set".to_owned()
        } else if let Err(error) = lease.extend().await {
            // The error has the cause, and the answer of each node.
            if error.is_outage() {
                let votes: Vec<_> = error.votes().iter().map(ToString::to_string).collect();
                format!("too few nodes renewed its lock: {}", votes.join("; "))
            } else {
                error.to_string()
            }
        } else if options.max_hold.is_some_and(|most| most <= reach) {
            "--max-hold is nearly over".to_owned()
        } else {
            "its lock was not renewed in time".to_owned()
        };
        Exit::new(LOST, format!("the command was stopped: {reason}"))
    }
}

/// The status as a shell reports it.
fn exit_code(status: WaitStatus) -> u8 {
    let code = status.terminating_signal().map(|signal| 128 + signal);
    let code = code.or(status.exit_status());
    code.and_then(|code| u8::try_from(code).ok())
        .unwrap_or(SYSTEM)
}

fn is_killed_by(status: WaitStatus, signal: Signal) -> bool {
    status.terminating_signal() == Some(signal as i32)
}

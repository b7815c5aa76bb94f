//! Supervises one run of the command, from its start until its processes have ended.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use lock_runtime::__private::give_outcome;
use lock_runtime::Lease;
use lock_runtime::admin::RunOutcome;
use nix::sys::signal::Signal;
use rustix::process::{WaitOptions, wait};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

use super::environment;
use super::group::internal_command;
use super::guard::{self, Guard, Report, now};
use super::options::Options;
use super::processes::{Processes, REAP_TIMEOUT, adopt_orphans, is_from_terminal};
use super::signals::{Signals, status_after};
use super::terminal::{AfterSuspension, Terminal, signal_own_group};
use crate::exit::{Exit, LOST, SYSTEM, warn};

/// How long other processes in the command's group may keep running after a normal exit. For example, `tee` needs a
/// moment to write its last lines.
const LINGER_TIME: Duration = Duration::from_secs(1);

/// How long `lockctl` delays its exit after it may have resumed a pager. If it exits before the shell notices that the
/// pager is running again, the shell reports the job as stopped.
const SHELL_NOTICE_DELAY: Duration = Duration::from_millis(100);

pub(super) async fn run(lease: &Lease, options: &Options, signals: &Signals) -> Result<(), Exit> {
    let mut children = signal(SignalKind::child())?;
    let mut run = Supervisor::start(lease, options)?;
    signals.forward_to(Some(run.processes));
    if let Err(exit) = signals.check() {
        run.stop(Stop::Interrupted(exit.status));
    }
    let status = loop {
        run.update(signals);
        if let Some(status) = run.try_finish() {
            break status;
        }
        let delay = run.enforce_deadline(lease, signals);
        tokio::select! {
            _ = children.recv() => {}
            () = lease.lost(), if run.stop.is_none() => {}
            () = sleep(delay) => {}
        }
    };
    // Reclaim the terminal before unregistering the command, because `signals` can only take the terminal from a
    // registered command.
    let had_terminal = run.terminal.as_ref().is_some_and(Terminal::take_back);
    signals.forward_to(None);
    // Only the guard connects the command's orphans to this run.
    let has_failed_after_signal = run.may_leave == MayLeave::Daemons && !status.success();
    let daemons = has_failed_after_signal.then(|| run.processes.describe_daemons());
    if let Some(mut guard) = run.guard.take() {
        // Kill the guard so that it cannot signal the process group ID, which may be reused.
        let _ = guard.process.kill().and_then(|()| guard.process.wait());
    }
    let code = exit_code(status);
    if had_terminal {
        // Resume our own group, where a pager may have just been suspended for using the terminal in the background.
        signal_own_group(Signal::SIGCONT);
        // The command had the foreground, so only it received any Ctrl-C. Forward the interrupt to our own group. A
        // command that handles SIGINT usually exits with 130 too, but without `--repeat` that status is only passed on,
        // because the calling script may want to continue.
        let is_killed = status.signal().is_some();
        if code == status_after(Signal::SIGINT)
            && (is_killed || options.repeat)
            && signals.check().is_ok()
        {
            signals.receive(Signal::SIGINT);
            signal_own_group(Signal::SIGINT);
        }
    }
    if run.has_asked_for_terminal {
        sleep(SHELL_NOTICE_DELAY).await;
    }
    for warning in run.leftovers.iter().flatten().chain(&daemons.flatten()) {
        warn(warning);
    }
    match run.stopped_by {
        Some(Stop::Lost) => Err(run.lost_lock_exit(lease, options).await),
        Some(Stop::NoGuard) => Err(Exit::new(
            SYSTEM,
            "the command was killed, because its guard process died",
        )),
        Some(Stop::Interrupted(status)) => Err(Exit::silent(status)),
        None => {
            if let Some(signal) = run.termination_signal
                && code == 0
                && options.is_job()
            {
                warn(&format!(
                    "the command exited with 0 after {signal}, so the job has succeeded; if it stops halfway, exit with another status"
                ));
            }
            Exit::unless(code == 0, code)
        }
    }
}

/// Why `lockctl` terminates the command.
#[derive(Clone, Copy)]
enum Stop {
    Lost,
    NoGuard,
    /// A termination signal arrived before the command started. Contains the exit status.
    Interrupted(u8),
}

/// Which processes may outlive the command. That depends on how it has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MayLeave {
    Nothing,
    /// Those in another session, after a terminal's signal.
    Daemons,
    /// The same after a success despite SIGTERM, but only once they have had time to react to that signal.
    DaemonsAfterGrace,
    /// Those in another process group, after an end without a signal.
    OtherGroups,
}

/// What the guard has reported about itself.
#[derive(Default)]
struct GuardState {
    has_expired: bool,
    is_childless: bool,
}

/// The state of one run of the command. All timestamps come from the monotonic clock [`now`].
struct Supervisor {
    processes: Processes,
    /// The guard process, or `None` once it has exited.
    guard: Option<Guard>,
    guard_state: GuardState,
    terminal: Option<Terminal>,
    started: Duration,
    /// The longest remaining lease time seen so far, which approximates the TTL.
    ttl: Duration,
    /// When to kill the command's processes. `None` until the first deadline is set, while the gate is still
    /// closed.
    deadline: Option<Duration>,
    /// Whether the command was given the foreground after it tried to use the terminal from the background.
    has_asked_for_terminal: bool,
    /// When to resume the suspended command with SIGCONT.
    resume_at: Option<Duration>,
    stop: Option<Stop>,
    /// Why `lockctl` or the guard terminated the command, if either did. Recorded when the command exits, so that
    /// losing the lock later does not change the result.
    stopped_by: Option<Stop>,
    /// The termination signal, if any, that `lockctl` received before the command exited.
    termination_signal: Option<Signal>,
    /// The warnings about processes that outlived the command, once their time is over.
    leftovers: Option<Vec<String>>,
    may_leave: MayLeave,
    /// How and when the command ended.
    ended: Option<(ExitStatus, Duration)>,
}

impl Supervisor {
    fn start(lease: &Lease, options: &Options) -> io::Result<Self> {
        let started = now();
        let ttl = lease.remaining();
        adopt_orphans();
        let mut command = internal_command(guard::ROLE)?;
        command.args(&options.command);
        if !options.pass_nodes {
            environment::hide_passwords(&mut command);
        }
        environment::describe_lease(&mut command, lease, options.permits.is_some());
        let (guard, processes) = Guard::spawn(&mut command, ttl.max(REAP_TIMEOUT))?;
        Ok(Self {
            processes,
            guard: Some(guard),
            guard_state: GuardState::default(),
            terminal: Terminal::open(processes.group, options.repeat),
            started,
            ttl,
            deadline: None,
            has_asked_for_terminal: false,
            resume_at: None,
            stop: None,
            stopped_by: None,
            termination_signal: None,
            leftovers: None,
            may_leave: MayLeave::Nothing,
            ended: None,
        })
    }

    /// Returns how long before the lease expires the command receives SIGKILL.
    fn margin(&self) -> Duration {
        self.ttl / 10
    }

    /// Returns the grace period between SIGTERM and SIGKILL.
    fn grace(&self) -> Duration {
        self.ttl / 5
    }

    /// Handles the state changes of the command and the guard.
    fn update(&mut self, signals: &Signals) {
        // Reap first, so that all reports of a guard that has exited are read.
        let (has_guard_exited, adopted_status) = self.reap_children();
        while let Some(report) = self.guard.as_ref().and_then(Guard::next_report) {
            match report {
                Report::Changed(status) => {
                    self.handle_status(ExitStatus::from_raw(status), signals);
                }
                Report::Expired => self.guard_state.has_expired = true,
                Report::Childless => self.guard_state.is_childless = true,
                Report::Started(_) => {}
            }
        }

        if has_guard_exited && self.guard.take().is_some() {
            self.processes.adopt();
            self.processes.kill();
            // A guard that reached its deadline has not failed. If it killed the command, the command's own wait status
            // shows that.
            if !self.guard_state.has_expired {
                self.stop(Stop::NoGuard);
            }
        }
        if let Some(status) = adopted_status {
            self.handle_status(status, signals);
        } else if self.guard.is_none() && self.ended.is_none() && !self.processes.group.has_leader()
        {
            // The command's status was lost with the guard.
            self.handle_status(ExitStatus::from_raw(Signal::SIGKILL as i32), signals);
        }
    }

    /// Reaps all exited children, including the orphans that `lockctl` has adopted as a subreaper or as PID 1. Returns
    /// whether the guard has exited, and the status of the command if `lockctl` has adopted it since.
    fn reap_children(&self) -> (bool, Option<ExitStatus>) {
        let (mut has_guard_exited, mut adopted_status) = (false, None);
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
            match self.guard.as_ref().map(Guard::group) {
                // A suspended guard could neither kill the command nor report its end.
                Some(guard) if guard.is_led_by(pid) && status.stopped() => {
                    guard.signal(Signal::SIGCONT);
                }
                Some(guard) if guard.is_led_by(pid) => has_guard_exited = true,
                _ if self.processes.group.is_led_by(pid) => {
                    has_guard_exited = true;
                    adopted_status = Some(ExitStatus::from_raw(status.as_raw()));
                }
                _ => {}
            }
        }
        (has_guard_exited, adopted_status)
    }

    fn handle_status(&mut self, status: ExitStatus, signals: &Signals) {
        if let Some(signal) = status.stopped_signal() {
            if let Ok(signal) = Signal::try_from(signal) {
                self.handle_suspension(signal, signals);
            }
            return;
        }

        let is_late =
            self.guard_state.has_expired || self.deadline.is_some_and(|deadline| deadline <= now());
        self.stopped_by = match self.stop {
            None if is_killed_by(status, Signal::SIGKILL) && is_late => Some(Stop::Lost),
            Some(Stop::NoGuard) if status.success() => None,
            stop => stop,
        };
        self.termination_signal = signals.termination_signal();
        self.ended = Some((status, now()));

        // Ctrl-C can reach only the command, and a script that traps it exits with 130.
        let own_signal = Signal::try_from(i32::from(exit_code(status)) - 128).ok();
        let own_signal = own_signal.filter(|it| status.signal().is_some() || *it == Signal::SIGINT);
        self.may_leave = match self.termination_signal.or(own_signal) {
            _ if self.stop.is_some() => MayLeave::Nothing,
            None if status.code().is_some() => MayLeave::OtherGroups,
            Some(signal) if is_from_terminal(signal) => MayLeave::Daemons,
            Some(_) if status.success() => MayLeave::DaemonsAfterGrace,
            _ => MayLeave::Nothing,
        };
        match self.may_leave {
            MayLeave::Nothing | MayLeave::DaemonsAfterGrace => return,
            MayLeave::Daemons => self.processes.spare_daemons(),
            MayLeave::OtherGroups => self.processes.spare_other_groups(),
        }
        signals.forward_to(Some(self.processes));
    }

    /// Applies terminal job control after `signal` has suspended the command.
    fn handle_suspension(&mut self, signal: Signal, signals: &Signals) {
        match self.terminal.as_ref().map(|it| it.after_suspension(signal)) {
            Some(AfterSuspension::Continue) => self.has_asked_for_terminal = true,
            Some(AfterSuspension::SuspendJob) => signals.suspend_job(),
            Some(AfterSuspension::Nothing) | None => return,
        }
        // Delay resuming, because without a job-control shell the command may be suspended again immediately.
        self.resume_at = Some(now() + Duration::from_millis(20));
    }

    /// Returns the command's wait status once the lock may be released. Processes that outlive the command for too long
    /// are killed.
    fn try_finish(&mut self) -> Option<ExitStatus> {
        let (status, at) = self.ended?;
        let waited = now().saturating_sub(at);
        if self.processes.group.is_empty() && !self.has_descendants() {
            return Some(status);
        }
        // Allow the full grace period after a signal: a shell exits at once, but its children may still be cleaning up.
        let linger = if self.may_leave == MayLeave::OtherGroups {
            LINGER_TIME
        } else {
            self.grace().max(LINGER_TIME)
        };
        if waited >= linger && self.may_leave == MayLeave::DaemonsAfterGrace {
            self.may_leave = MayLeave::Daemons;
            self.processes.spare_daemons();
            return self.try_finish();
        }
        if waited >= linger {
            self.record_leftovers();
            self.processes.kill();
        }
        (waited >= linger + REAP_TIMEOUT).then(|| {
            self.processes.warn_of_survivors();
            status
        })
    }

    fn record_leftovers(&mut self) {
        let processes = self.processes;
        self.leftovers
            .get_or_insert_with(|| processes.describe_leftovers());
    }

    fn has_descendants(&self) -> bool {
        match self.guard {
            // These are never killed, but get the same time to end before they are reported.
            _ if self.may_leave == MayLeave::OtherGroups => {
                self.leftovers.is_none()
                    && !self.guard_state.is_childless
                    && self.processes.has_any_in_session()
            }
            // Unlike a search of all processes, this cannot miss one that is just being started.
            Some(_)
                if matches!(
                    self.may_leave,
                    MayLeave::Nothing | MayLeave::DaemonsAfterGrace
                ) =>
            {
                !self.guard_state.is_childless
            }
            _ => self.processes.has_descendants(),
        }
    }

    /// Extends the kill deadline as the lease is renewed, and terminates the command if the lease is about to expire.
    /// Returns how long to sleep before the next check.
    fn enforce_deadline(&mut self, lease: &Lease, signals: &Signals) -> Duration {
        self.ttl = self.ttl.max(lease.remaining());
        // Read the clock before the remaining lease time, so that a stall in between can only make the deadline
        // earlier.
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
            self.processes.kill();
        } else if !signals.is_suspending_job() && self.resume_at.take_if(|at| *at <= time).is_some()
        {
            self.terminal.iter().for_each(Terminal::offer);
            self.processes.group.signal(Signal::SIGCONT);
        }
        if left.is_zero() || self.resume_at.is_some() || self.ended.is_some() {
            return step.min(Duration::from_millis(10));
        }
        step.min(left.checked_sub(self.grace()).unwrap_or(left))
    }

    /// Starts terminating the command. From now on the kill deadline is never extended, even if a renewal succeeds.
    fn stop(&mut self, reason: Stop) {
        let time = now();
        let latest = match reason {
            Stop::Lost => time + self.grace(),
            Stop::NoGuard | Stop::Interrupted(_) => time,
        };
        let deadline = self.deadline.unwrap_or_default().min(latest);
        if self.ended.is_some() {
            self.record_leftovers();
        }
        if time < deadline {
            self.processes.terminate_with(Signal::SIGTERM);
        }
        self.deadline = Some(deadline);
        self.stop.get_or_insert(reason);
    }

    async fn lost_lock_exit(&self, lease: &Lease, options: &Options) -> Exit {
        let hold_after_renewal = now().saturating_sub(self.started) + self.ttl;
        let reason = if options.no_extend {
            "--ttl is nearly over, and --no-extend is set".to_owned()
        } else if let Err(error) = lease.extend().await {
            // The error from this extra renewal provides the cause and, in an outage, each node's response.
            if error.is_outage() {
                let votes: Vec<_> = error.votes().iter().map(ToString::to_string).collect();
                format!("too few nodes renewed its lock: {}", votes.join("; "))
            } else {
                error.to_string()
            }
        } else if options
            .max_hold
            .is_some_and(|limit| limit <= hold_after_renewal)
        {
            give_outcome(lease, RunOutcome::ExceededMaxHold);
            "--max-hold is nearly over".to_owned()
        } else {
            "its lock was not renewed in time".to_owned()
        };
        // The first outcome counts.
        give_outcome(lease, RunOutcome::LostLock);
        Exit::new(LOST, format!("the command was stopped: {reason}"))
    }
}

/// Converts a wait status to an exit code as a shell does, using 128 plus the signal number for a killed process.
fn exit_code(status: ExitStatus) -> u8 {
    let code = status.signal().map(|signal| 128 + signal);
    let code = code.or(status.code());
    code.and_then(|code| u8::try_from(code).ok())
        .unwrap_or(SYSTEM)
}

fn is_killed_by(status: ExitStatus, signal: Signal) -> bool {
    status.signal() == Some(signal as i32)
}

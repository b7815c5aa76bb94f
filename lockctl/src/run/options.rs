//! The flags of `lockctl run`. A flag named after an argument of the attribute macro has the same meaning.

use std::ffi::OsString;
use std::time::{Duration, SystemTime};

use clap::{ArgGroup, value_parser};
use lock_runtime::__private::has_bracketed_variable;
use lock_runtime::{Cron, CronError, LockManager, LockRequest, OnLost, Once};

use super::zone;
use crate::exit::{Exit, USAGE};
use crate::key::warn_of_invisible_characters;
use crate::settings::duration;

const AFTER_HELP: &str = "\
Write shell code as -- sh -c '…', or your shell runs its |, >, && and ; outside the lock, even if the job is skipped.
If that code has single quotes of its own, put it into a script instead.
Join commands with &&, and write a pipeline as -- bash -o pipefail -c '…', or only the last command can fail the run.

The command's environment has LOCK_KEY and a fencing token in LOCK_FENCE.
With --cron, or a timestamp as --tick, LOCK_DUE is the due time.
With --permits, LOCK_PERMIT replaces LOCK_FENCE.
If the lock is lost, the command and its descendants receive SIGTERM, then SIGKILL before the lease expires.
If Redis has deleted the lock and a renewal restores it, lockctl only prints an error.

lockctl exits with the command's status, or with one of these:
  - 0: The job was skipped.
  - 64: A flag or variable is invalid.
  - 65: The last-run record is unreadable.
  - 69: Too few servers responded.
  - 71: A system call failed, or the guard process died.
  - 74: The lock was lost, and the command was stopped.
  - 75: The lock is busy.
  - 126: The command cannot be executed.
  - 127: The command was not found.";

const UNEXPANDED_KEY: &str = "--key contains ${…}, $(…) or {{…}}, so a variable was not filled in and all its values would \
    share one lock; define the variable, or expand it in a shell, with double quotes. If a job has run under this key, \
    first record its last run under the corrected key, as docs/operations/rollouts.md shows for a move from another scheduler";

#[derive(clap::Args)]
#[command(after_help = AFTER_HELP, group = ArgGroup::new("schedule"))]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct Options {
    /// The lock key. Repeat the flag for several locks
    #[arg(long, required = true)]
    pub(super) key: Vec<String>,
    /// If lockctl dies, the lock expires within this time. Does not limit the command's run time [default: at most 30s]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    ttl: Option<Duration>,
    /// How long to wait for the lock, or `forever` [default: try once]
    #[arg(long, value_name = "TIME", value_parser = wait)]
    pub(super) wait: Option<Duration>,
    /// Allow up to N concurrent commands (a semaphore), from 1 to 1024. Requires a single --key and no schedule
    #[arg(long, value_name = "N", value_parser = permits, allow_negative_numbers = true, conflicts_with_all = ["schedule", "repeat"])]
    pub(super) permits: Option<u16>,
    /// Stop the command within this time limit, which must be at least --ttl
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(super) max_hold: Option<Duration>,
    /// Hold the lock at least this long, even if the command exits sooner
    #[arg(long, value_name = "TIME", value_parser = duration, conflicts_with = "schedule", requires = "ttl")]
    hold_at_least: Option<Duration>,
    /// Do not renew the lock, and stop the command before --ttl expires
    #[arg(long, requires = "ttl")]
    pub(super) no_extend: bool,
    /// The exit status if the lock is busy [default: 75, or 0 for a job]
    #[arg(long, value_name = "STATUS", conflicts_with = "repeat")]
    pub(super) busy_status: Option<u8>,
    /// Pass `LOCK_NODES` and its passwords, also in variables such as `REDIS_PASSWORD`, to the command
    #[arg(long)]
    pub(super) pass_nodes: bool,
    /// Suppress messages about a busy lock or a skipped job, and most warnings
    #[arg(long, short)]
    pub(super) quiet: bool,
    /// Log each step
    #[arg(long, short, conflicts_with = "quiet")]
    pub(super) verbose: bool,

    /// Run the job successfully once per period, across all machines
    #[arg(long, help_heading = "Jobs", group = "schedule", value_name = "TIME", value_parser = duration)]
    every: Option<Duration>,
    /// Run the job successfully once for this tick: a number, or a timestamp such as 2027-01-31T03:00:00Z
    #[arg(long, help_heading = "Jobs", group = "schedule", value_parser = tick, allow_negative_numbers = true)]
    tick: Option<Tick>,
    /// Run the job successfully once per due time of a cron expression, such as '0 3 * * *'
    #[arg(long, help_heading = "Jobs", group = "schedule")]
    cron: Option<String>,
    /// The time zone for --cron, such as Europe/Berlin [default: UTC, with --repeat or if the machine's zone has the same due times]
    #[arg(long, help_heading = "Jobs")]
    zone: Option<String>,
    /// How long after its due time a --cron run may still start [default: 1h]
    #[arg(long, help_heading = "Jobs", value_name = "TIME", value_parser = duration)]
    catch_up: Option<Duration>,
    /// Keep running, and start the command whenever --cron or --every is due
    #[arg(long, help_heading = "Jobs")]
    pub(super) repeat: bool,
    /// Maximum attempts per due time when a command fails under --repeat [default: 3]
    #[arg(long, help_heading = "Jobs", requires = "repeat", value_parser = value_parser!(u32).range(1..))]
    pub(super) attempts: Option<u32>,

    /// The program and its arguments, run without a shell
    #[arg(last = true, required = true)]
    pub(super) command: Vec<OsString>,
}

impl Options {
    pub(super) fn check(&self) -> Result<(), Exit> {
        if self.cron.is_none() && (self.zone.is_some() || self.catch_up.is_some()) {
            return Err(Exit::new(USAGE, "--zone and --catch-up need --cron"));
        }
        if self.repeat && self.cron.is_none() && self.every.is_none() {
            return Err(Exit::new(USAGE, "--repeat needs --cron or --every"));
        }
        if self.permits.is_some() && self.key.len() > 1 {
            return Err(Exit::new(
                USAGE,
                "--permits needs exactly one --key; take the other keys with a second lockctl",
            ));
        }
        if let Some(schedule) = self.schedule() {
            let schedule = schedule.map_err(|error| Exit::new(USAGE, error))?;
            // Without `--repeat`, another scheduler starts the run, usually by the machine's zone.
            if !self.repeat && !self.has_zone() {
                zone::check_same_as_local(&schedule)?;
            }
        }
        for key in &self.key {
            if has_bracketed_variable(key) {
                return Err(Exit::new(USAGE, UNEXPANDED_KEY));
            }
            warn_of_invisible_characters(key);
        }
        Ok(())
    }

    fn has_zone(&self) -> bool {
        // In a valid expression, only `CRON_TZ=` and `TZ=` have this character.
        self.zone.is_some() || self.cron.as_ref().is_some_and(|cron| cron.contains('='))
    }

    /// Returns the `--cron` expression in the time zone that applies to it.
    pub(super) fn schedule(&self) -> Option<Result<Cron, CronError>> {
        let cron = self.cron.as_ref()?.parse::<Cron>();
        Some(match &self.zone {
            Some(zone) => cron.and_then(|cron| cron.zone(zone)),
            None => cron,
        })
    }

    pub(super) fn request(&self, locks: &LockManager) -> LockRequest {
        let mut request = locks
            .lock_all(&self.key)
            .name("lockctl")
            .extend(!self.no_extend)
            .hold_at_least(self.hold_at_least.unwrap_or_default())
            // Keep supervising if the lock is lost, because it must not be released before the command has exited.
            .on_lost(OnLost::Continue);
        request = match self.permits {
            Some(permits) => request.permits(permits),
            None => request.fenced(true),
        };
        if let Some(ttl) = self.ttl {
            request = request.ttl(ttl);
        }
        if let Some(max_hold) = self.max_hold {
            request = request.max_hold(max_hold);
        }
        match self.wait.unwrap_or_default() {
            Duration::MAX => request.wait_forever(),
            wait => request.wait(wait),
        }
    }

    pub(super) fn is_job(&self) -> bool {
        self.every.is_some() || self.tick.is_some() || self.cron.is_some()
    }

    /// Builds the lock request for a job, or returns `None` if no schedule was given.
    pub(super) fn job(&self, locks: &LockManager) -> Option<LockRequest<Once>> {
        let request = self.request(locks);
        let mut job = match (self.every, self.tick) {
            (Some(every), _) => request.every(every),
            (_, Some(Tick::Timestamp(due))) => request.tick(due).with_fixed_key(),
            (_, Some(Tick::Number(number))) => request.tick(number),
            _ => request.cron(self.cron.as_deref()?),
        };
        if let Some(zone) = &self.zone {
            job = job.zone(zone);
        }
        if let Some(catch_up) = self.catch_up {
            job = job.catch_up(catch_up);
        }
        Some(job)
    }
}

fn wait(text: &str) -> Result<Duration, &'static str> {
    match text {
        "forever" => Ok(Duration::MAX),
        _ => duration(text),
    }
}

fn permits(text: &str) -> Result<u16, &'static str> {
    let number = text.parse().ok().filter(|it| (1..=1024).contains(it));
    number.ok_or("write a whole number from 1 to 1024")
}

#[derive(Clone, Copy, Debug)]
enum Tick {
    Number(u64),
    Timestamp(SystemTime),
}

fn tick(text: &str) -> Result<Tick, &'static str> {
    let number = text.parse().map(Tick::Number);
    let tick = number.or_else(|_| humantime::parse_rfc3339(text).map(Tick::Timestamp));
    tick.map_err(
        |_| "write a non-negative whole number, or a UTC timestamp such as 2027-01-31T03:00:00Z",
    )
}

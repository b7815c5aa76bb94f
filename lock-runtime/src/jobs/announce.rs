//! Tells the nodes which jobs and leaders this process has, so that `list` shows what should be running. That is best effort,
//! so it is repeated.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::watch;
use tokio::time::timeout;

use crate::error::LastRun;
use crate::key::LockKey;
use crate::node::{Announced, Header, RunsUpdate};
use crate::options::Plan;
use crate::quorum::Quorum;
use crate::schedule::overdue;
use crate::util::fmt::HumanDuration;
use crate::util::hash::stable_hash;
use crate::util::time::between;

const INTERVAL: Duration = Duration::from_mins(5);

/// How long a leader must have existed, so that one with a key for each request leaves nothing behind.
const LEADER_DELAY: Duration = Duration::from_mins(1);
const LEADER_RETENTION: Duration = Duration::from_hours(24);

/// Repeats an announcement in the background, until it is dropped.
pub(crate) struct Announcer(watch::Sender<RunsUpdate>);

impl Announcer {
    pub(crate) fn of_leader(quorum: &Arc<Quorum>, key: LockKey, name: &str) -> Self {
        // In memory, the announcement is not repeated, so it must not expire.
        let days = if quorum.context.is_in_memory {
            36_500
        } else {
            1
        };
        let update = announcement(None, name, String::new(), LEADER_RETENTION * days);
        Self::start(quorum, key, update, LEADER_DELAY)
    }

    /// Keeps `current` up to date after a call of its job, which has found or become the `last` success. A new job or schedule is
    /// announced at once.
    pub(super) fn update(
        current: &mut Option<Self>,
        quorum: &Arc<Quorum>,
        plan: &Plan,
        last: Option<&LastRun>,
    ) {
        let now = quorum.context.wall_clock.now();
        let Some((job, first)) = identify(plan, now) else {
            return;
        };
        let timetable = plan.timetable();
        let after_last =
            last.and_then(|it| overdue::listed_after(plan.period(), timetable, it, now));
        // A due time between a run with another schedule and this deploy was not missed.
        let is_current = timetable
            .zip(last)
            .is_none_or(|(it, last)| it.has_made(last));
        let after_last = after_last.filter(|it| is_current || *it >= first);
        let (postpones, overdue) = (after_last.is_some(), after_last.unwrap_or(first));

        let schedule = match timetable {
            Some(timetable) => format!("cron {}", timetable.calendar),
            None => format!("every {}", HumanDuration(plan.period().unwrap_or_default())),
        };
        let retention = plan.schedule().map_or_default(|it| it.job().retention);
        let update = RunsUpdate {
            header: Some(Header::Scheduled {
                schedule: job,
                overdue,
            }),
            postpones,
            ..announcement(Some(job), plan.lock.name, schedule, retention)
        };
        match current
            .as_ref()
            .filter(|it| it.0.borrow().announced == update.announced)
        {
            // The task is not woken, so it keeps its rhythm.
            Some(known) if postpones => {
                known.0.send_if_modified(|it| {
                    *it = update;
                    false
                });
            }
            Some(_) => {}
            None => {
                let key = plan.lock.key.clone();
                *current = Some(Self::start(quorum, key, update, Duration::ZERO));
            }
        }
    }

    fn start(quorum: &Arc<Quorum>, key: LockKey, update: RunsUpdate, mut wait: Duration) -> Self {
        let (sender, mut updates) = watch::channel(update);
        // The first interval is random, which spreads the jobs of a process over the time.
        let mut next_wait = between(Duration::ZERO, INTERVAL);
        let task_quorum = Arc::clone(quorum);
        quorum.context.runtime.spawn(async move {
            let context = &task_quorum.context;
            while timeout(wait, updates.changed()).await.is_err() {
                let mut update = updates.borrow().clone();
                if let Some(announced) = &mut update.announced {
                    announced.made = context.wall_clock.now();
                }
                task_quorum.update_runs(&key, &update, ());
                // In-memory nodes lose nothing, and a timer would keep a test from skipping a year at once.
                if context.is_in_memory {
                    return;
                }
                wait = std::mem::replace(&mut next_wait, INTERVAL);
            }
        });
        Self(sender)
    }
}

/// The time is set whenever it is sent.
fn announcement(job: Option<u64>, name: &str, schedule: String, ttl: Duration) -> RunsUpdate {
    let announced = Announced {
        job,
        made: SystemTime::UNIX_EPOCH,
        name: name.to_owned(),
        schedule,
    };
    RunsUpdate {
        announced: Some(announced),
        ttl,
        ..RunsUpdate::default()
    }
}

/// Returns the hash of a job's key and schedule, and when the job is overdue if it has no success.
pub(super) fn identify(plan: &Plan, now: SystemTime) -> Option<(u64, SystemTime)> {
    let text = match plan.timetable() {
        Some(timetable) => timetable.calendar.to_string(),
        None => plan.period()?.as_millis().to_string(),
    };
    let first = overdue::first_listed(plan.schedule()?, now)?;
    Some((stable_hash(plan.lock.key.as_str(), &text), first))
}

#[cfg(test)]
#[cfg(feature = "cron")]
mod tests;

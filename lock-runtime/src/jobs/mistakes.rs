//! Detects configuration mistakes that would make a job be skipped for days, or run on every replica.
//!
//! Two services whose jobs share a key are detected only if the schedules differ. That is logged at `INFO`, until the
//! other job has displaced this one for an hour.

use std::time::Duration;

use crate::error::{LastRun, LockError};
use crate::lease::inner_jobs::InnerJobs;
use crate::manager::ManagerInner;
use crate::node::StoredRecord;
use crate::options::{Plan, check_unit};
use crate::schedule::{Schedule, Timetable};
use crate::telemetry::{CALL_LINES, SETTING_LINES, log, log_or_print, targets};
use crate::util::fmt::HumanDuration;
use crate::util::mutex::Locked;

/// The maximum number of job keys that a manager tracks to detect two jobs sharing a key.
const MAX_KEYS: usize = 4096;

/// How long two versions of a job may run side by side. If runs with another schedule keep a job from running for longer,
/// they belong to a second job.
const LONGEST_ROLLOUT: Duration = Duration::from_hours(1);

/// Warns if the tick looks like the current time, or if a different job has used the same key on this manager.
pub(super) fn check_settings(manager: &ManagerInner, plan: &Plan) {
    let name = plan.lock.name;
    if matches!(plan.schedule(), Some(Schedule::Tick(tick)) if tick.is_from_clock)
        && SETTING_LINES.may_log(name, "clock").is_some()
    {
        log!(
            warn,
            target: targets::JOB_MISTAKES,
            name,
            "tick looks like the current time, so each replica runs the job; pass the due time, or use cron"
        );
    }
    let job = describe(plan);
    let before = {
        let mut jobs = manager.jobs.locked();
        if jobs.len() >= MAX_KEYS {
            jobs.clear();
        }
        jobs.insert(plan.lock.key.clone(), job.clone())
    };
    if let Some(other) = before.filter(|other| *other != job) {
        warn_of_shared_key(plan, &other);
    }
}

/// Checks the last-run record that caused a call to be skipped. Logs a line if the record has a different schedule or a
/// later tick, and fails if the two ticks appear to use different units.
pub(super) fn check_record(
    manager: &ManagerInner,
    plan: &Plan,
    record: &StoredRecord,
) -> Result<(), LockError> {
    let Some(schedule) = plan.schedule() else {
        return Ok(());
    };
    let name = plan.lock.name;
    let last = LastRun::from(record);
    let every = record.record.every;
    let has_other_schedule = match (schedule, plan.timetable()) {
        (Schedule::Every(own), _) => own.as_millis() != every.as_millis(),
        (_, Some(timetable)) => last
            .due()
            .is_none_or(|due| timetable.calendar.last(due) != Some(due)),
        _ => !every.is_zero(),
    };
    if has_other_schedule {
        log_other_schedule(manager, plan, &last, every);
    } else {
        note_own_run(manager, plan);
    }
    let tick = schedule.job().tick;
    let stored = last.tick;
    if matches!(schedule, Schedule::Every(_)) || tick >= stored {
        return Ok(());
    }
    check_unit(plan, &last)?;
    if !has_other_schedule && let Some(left_out) = CALL_LINES.may_log(name, "earlier tick") {
        log!(
            warn,
            target: targets::JOB_MISTAKES,
            name,
            left_out,
            "tick skipped: the job has succeeded for a later one"
        );
    }
    Ok(())
}

/// Warns if a run skips an inner job that it has just completed, as it does for all but the first item if the key lacks
/// the item's id.
pub(super) fn check_repeated_inner_job(plan: &Plan) {
    let name = plan.lock.name;
    if let Some(outer) = InnerJobs::note_repetition(plan)
        && SETTING_LINES.may_log(name, "repeated inside").is_some()
    {
        log!(
            warn,
            target: targets::JOB_MISTAKES,
            name,
            outer,
            "inner job skipped, because this run has just completed the same key and tick; put the item's id into the key, or call a shared step only once"
        );
    }
}

/// Warns if a `cron` expression names a day that some months lack.
pub(super) fn warn_of_skipped_months(plan: &Plan) {
    if let Some(Timetable { calendar, .. }) = plan.timetable()
        && calendar.skips_short_months()
        && SETTING_LINES
            .may_log(plan.lock.name, "short months")
            .is_some()
    {
        let (name, cron) = (plan.lock.name, calendar.to_string());
        log_or_print!(
            warn,
            target: targets::JOB_MISTAKES,
            name,
            cron,
            "the schedule skips each month that lacks its day; for the last day of every month, write `L`, and switch early in a month, because `L` just after a run runs that month twice"
        );
    }
}

/// Records that the job has run with this process's schedule, here or on another replica.
pub(super) fn note_own_run(manager: &ManagerInner, plan: &Plan) {
    let mut displaced = manager.displaced_jobs.locked();
    displaced.remove(&plan.lock.key);
}

/// Returns for how long the job has only found last runs with another schedule, including the one that it found now.
fn time_displaced(manager: &ManagerInner, plan: &Plan) -> Duration {
    let now = manager.context.now();
    let mut displaced = manager.displaced_jobs.locked();
    if displaced.len() >= MAX_KEYS {
        displaced.clear();
    }
    now.saturating_duration_since(*displaced.entry(plan.lock.key.clone()).or_insert(now))
}

/// A record does not name its function, so only its time can tell a second job from a changed schedule.
fn log_other_schedule(manager: &ManagerInner, plan: &Plan, last: &LastRun, every: Duration) {
    let kind = if every.is_zero() {
        "cron or tick".to_owned()
    } else {
        format!("every {}", HumanDuration(every))
    };
    let other = format!("a job of {} ({kind}) that {last}", last.owner);
    if time_displaced(manager, plan).saturating_sub(last.age) > LONGEST_ROLLOUT {
        warn_of_shared_key(plan, &other);
    } else if SETTING_LINES
        .may_log(plan.lock.name, "other schedule")
        .is_some()
    {
        let job = describe(plan);
        log!(
            info,
            target: targets::JOB_MISTAKES,
            job,
            other,
            "the last run had another schedule: either the schedule has changed, or this job and another one share a key"
        );
    }
}

fn describe(plan: &Plan) -> String {
    let name = plan.lock.name;
    match (plan.timetable(), plan.schedule()) {
        (Some(timetable), _) => format!("{name} (cron {})", timetable.calendar),
        (_, Some(Schedule::Every(every))) => format!("{name} (every {})", HumanDuration(every)),
        _ => format!("{name} (tick)"),
    }
}

fn warn_of_shared_key(plan: &Plan, other: &str) {
    if SETTING_LINES
        .may_log(plan.lock.name, "shared key")
        .is_some()
    {
        // The cause is known, so suppress the line that offers two.
        let _ = SETTING_LINES.may_log(plan.lock.name, "other schedule");
        let job = describe(plan);
        log!(
            warn,
            target: targets::JOB_MISTAKES,
            job,
            other,
            "two jobs share a key, or one job is called with two schedules or zones, so one of them may never run; give each job its own key, but keep the key if both are the same job, or it runs twice"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::LockManager;

    #[tokio::test(start_paused = true)]
    async fn the_keys_that_a_manager_tracks_have_a_bound() {
        let locks = LockManager::in_memory();
        for key in 0..=MAX_KEYS {
            let plan = &locks.lock(key).every(LONGEST_ROLLOUT).plan();
            check_settings(&locks.inner, plan);
            time_displaced(&locks.inner, plan);
        }

        let tracked = 1..=MAX_KEYS;
        assert!(tracked.contains(&locks.inner.jobs.locked().len()));
        assert!(tracked.contains(&locks.inner.displaced_jobs.locked().len()));
    }
}

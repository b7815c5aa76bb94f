//! `rerun --now`.

use std::time::{Duration, SystemTime};

use lock_runtime::__private::Purpose;
use lock_runtime::{LastRun, LockError};

use super::change::{Change, nothing_done};
use super::{Target, Tools};
use crate::exit::Exit;
use crate::settings::{Settings, require_redis};

pub(crate) async fn run_now(settings: &Settings, target: &Target, force: bool) -> Result<(), Exit> {
    let tools = Tools::new(settings, Purpose::Repair).await?;
    require_redis(&tools.locks, "rerun --now")?;
    // A request must work even while the database is down.
    let lock = match tools.inspect(&target.key).await {
        Ok(lock) => lock,
        Err(_) => tools.locks.inspect(&target.key).await?,
    };

    let mut change = Change::new(settings, target, tools, lock);
    let result = request(&mut change, force).await;
    change.print(&result)?;
    result
}

async fn request(change: &mut Change, force: bool) -> Result<(), Exit> {
    if !force {
        change.require_known()?;
        require_cron(change)?;
    }
    let Change {
        tools, lock, key, ..
    } = &*change;
    change.confirm(&format!("ask for a run of the job {key}"))?;
    change.require_servers("a request")?;

    let refuse = |last_run: &LastRun| {
        let fix = "to repeat it, use `rerun` without --now first. If its schedule has changed, start a replica with the new one first";
        nothing_done(&format!(
            "{key} {last_run}, which is its last due time; {fix}"
        ))
    };
    // `request_run` checks only Redis, but the run for the latest due time may be recorded only in the database.
    let is_current = |run: &&LastRun| run.next_due.is_some_and(|next| SystemTime::now() < next);
    if let Some(last_run) = lock.last_run.as_ref().filter(is_current) {
        return Err(refuse(last_run));
    }
    match tools.locks.request_run(&lock.key).await {
        Err(LockError::AlreadyDone { last_run, .. }) => return Err(refuse(&last_run)),
        requested => requested?,
    }
    tools.locks.shutdown(Duration::ZERO).await;

    let text = format!(
        "{key}: a run is requested.\n\
         If a replica calls a job with this key and `cron` from `repeat`, it takes the request within a minute.\n\
         That replica logs \"an operator has asked for a run\", and `lockctl inspect` then shows it as the holder.\n\
         For an inner job, pass the outer job's key, because an inner job does not take requests.\n"
    );
    change.output.add(&text);
    Ok(())
}

/// Fails if Redis shows that nothing would take the request.
fn require_cron(Change { lock, key, .. }: &Change) -> Result<(), Exit> {
    let announced = lock.announcement.as_ref().map(|it| it.schedule.as_deref());
    let problem = match announced {
        // The library rejects this one as an invalid call.
        _ if lock.last_run.as_ref().is_some_and(|it| it.due().is_none()) => return Ok(()),
        Some(None) => "is a leader, which starts as soon as its lock is free",
        Some(Some(schedule)) if schedule.starts_with("every") => {
            "has `every`, so it runs at its next attempt, and needs no request"
        }
        _ if lock.is_outside_repeat() => {
            "is called outside `repeat`, so it takes no request; for an inner job, pass the outer job's key"
        }
        _ => return Ok(()),
    };
    Err(nothing_done(&format!(
        "{key} {problem}. Add --force if it has just become a `cron` job of `repeat`"
    )))
}

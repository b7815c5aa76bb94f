//! `pause` and `resume`, and what `release` says about them.

use std::time::Duration;

use lock_runtime::__private::{Escaped, HumanDuration};
use lock_runtime::LockManager;
use lock_runtime::admin::{Inspection, LockStatus, RunOutcome};

use super::{Output, json, nothing_done, require_servers};
use crate::exit::{Exit, warn};

/// Names the run or the holder that a pause stops.
pub(super) fn stopped(lock: &Inspection) -> String {
    let LockStatus::Held { owner, .. } = lock.status() else {
        return String::new();
    };
    let holder = Escaped(owner.label().unwrap_or("an unnamed process"));
    match lock.runs.first() {
        Some(run) if run.outcome == RunOutcome::Running => {
            let age = HumanDuration(run.age);
            format!(", which stops the run that {holder} started {age} ago")
        }
        _ => format!(", which stops its holder, {holder}"),
    }
}

/// Pauses the lock for `time`, or resumes it if that is `None`.
pub(super) async fn apply(
    locks: &LockManager,
    lock: &Inspection,
    time: Option<Duration>,
    output: &mut Output,
) -> Result<(), Exit> {
    require_servers(lock, "a pause")?;
    let pause = match time {
        Some(time) => locks.pause(&lock.key, time).await?,
        None => locks.resume(&lock.key).await?,
    };
    output.value["failed_nodes"] = pause.failed_nodes.iter().map(|it| &*it.node).collect();
    output.value["free_in_ms"] = json!(pause.remaining.map(json::millis));
    for node in &pause.failed_nodes {
        warn(&format!("not changed: {node}"));
    }

    let key = Escaped(lock.key.as_str());
    let Some(remaining) = pause.remaining.map(HumanDuration) else {
        return Err(nothing_done(&format!("{key} is not paused")));
    };
    output.add(&match time {
        Some(_) => format!("{key}: paused for {remaining}{}\n", stopped(lock)),
        None => format!("{key}: resumed; it is free in {remaining}, when any lease has ended\n"),
    });
    Ok(())
}

/// Warns that `release` does not end a pause, or that a job will start again.
pub(super) fn advise_on_release(lock: &Inspection) {
    let key = Escaped(lock.key.as_str());
    if let LockStatus::Paused { .. } = lock.status() {
        warn(&format!(
            "{key} is paused; to end the pause, use `lockctl resume`"
        ));
    } else if lock.last_run.is_some() || !lock.runs.is_empty() {
        let advice = "to keep it stopped, use `lockctl pause`";
        warn(&format!("{key} is a job, which will start again; {advice}"));
    }
}

//! `pause` and `resume`.

use std::time::Duration;

use lock_runtime::__private::{Escaped, HumanDuration};
use lock_runtime::admin::{Inspection, LockStatus, Pause, RunOutcome};

use super::change::{Change, nothing_done};
use super::{Target, json};
use crate::exit::{Exit, OUTAGE, warn};
use crate::settings::Settings;

pub(crate) async fn pause(
    settings: &Settings,
    target: &Target,
    time: Duration,
    force: bool,
) -> Result<(), Exit> {
    let mut change = Change::in_redis(settings, target, "pause").await?;
    let result = begin(&mut change, time, force).await;
    change.print(&result)?;
    result
}

/// This harms nothing, so it needs no `--yes`.
pub(crate) async fn resume(settings: &Settings, target: &Target) -> Result<(), Exit> {
    let mut change = Change::in_redis(settings, target, "resume").await?;
    let result = end(&mut change).await;
    change.print(&result)?;
    result
}

async fn begin(change: &mut Change, time: Duration, force: bool) -> Result<(), Exit> {
    if !force {
        change.require_known()?;
        if !change.lock.permits.is_empty() {
            return Err(nothing_done(&format!(
                "{} is a semaphore, and a pause takes only its permit 0, so calls would continue; \
                 pause the jobs that call it, or add --force to take that one permit",
                change.key
            )));
        }
    }
    let (key, stopped) = (change.key.clone(), stopped(&change.lock));
    change.confirm(&format!("pause {key}{stopped}"))?;
    change.require_servers("a pause")?;

    let pause = change.tools.locks.pause(&change.lock.key, time).await?;
    report_nodes(change, &pause);
    let remaining = HumanDuration(pause.remaining.unwrap_or_default());
    if let LockStatus::Paused {
        remaining: earlier, ..
    } = change.lock.status()
        && pause.remaining <= earlier
    {
        return Err(nothing_done(&format!(
            "{key} is already paused for another {remaining}; to shorten that, use `lockctl resume` first"
        )));
    }
    change
        .output
        .add(&format!("{key}: paused for {remaining}{stopped}\n"));
    Ok(())
}

async fn end(change: &mut Change) -> Result<(), Exit> {
    let key = change.key.clone();
    change.require_servers("a pause")?;

    let pause = change.tools.locks.resume(&change.lock.key).await?;
    report_nodes(change, &pause);
    if let Some(remaining) = pause.remaining.map(HumanDuration) {
        let text = format!("{key}: resumed; it is free in {remaining}, when any lease has ended\n");
        change.output.add(&text);
        if change.lock.is_job {
            let job = "If the job is due by then, it runs at once, unless its catch-up window has closed. An inner job waits for its outer job.\n";
            change.output.text.push_str(job);
        }
    }

    if !pause.failed_nodes.is_empty() {
        let did = pause
            .remaining
            .map_or("has no pause for", |_| "has resumed");
        let message = format!(
            "a majority of the nodes {did} {key}, but a pause on the others can hold it again; repeat this command once they are back"
        );
        Err(Exit::new(OUTAGE, message))
    } else if pause.remaining.is_none() {
        Err(nothing_done(&format!("{key} is not paused")))
    } else {
        Ok(())
    }
}

fn report_nodes(change: &mut Change, pause: &Pause) {
    let value = &mut change.output.value;
    value["failed_nodes"] = pause.failed_nodes.iter().map(|it| &*it.node).collect();
    value["free_in_ms"] = pause.remaining.map(json::millis).into();
    for node in &pause.failed_nodes {
        warn(&format!("not changed: {node}"));
    }
}

/// Names the run or the holder that a pause stops.
fn stopped(lock: &Inspection) -> String {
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

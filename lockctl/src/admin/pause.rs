//! `pause` and `resume`.

use std::time::Duration;

use lock_runtime::__private::{Escaped, HumanDuration};
use lock_runtime::admin::{Inspection, LockStatus, Pause, RunOutcome};

use super::change::{Change, nothing_done};
use super::maintenance::{pause_all, resume_all};
use super::{Limit, Target, json};
use crate::exit::{Exit, OUTAGE, warn};
use crate::settings::Settings;

#[derive(clap::Args)]
#[command(mut_arg("key", unless_all))]
pub(crate) struct PauseOptions {
    #[command(flatten)]
    pub(crate) target: Target,
    #[command(flatten)]
    all: All,
    /// How long the pause lasts: at least the longest TTL, and at most 30d
    #[arg(long = "for", value_name = "TIME", value_parser = crate::settings::duration)]
    time: Duration,
    /// Accept an unknown key, or a semaphore whose other permits are in use
    #[arg(long)]
    force: bool,
}

#[derive(clap::Args)]
#[command(mut_arg("key", unless_all))]
#[command(mut_arg("yes", |yes| yes.help("Resume the keys of --all instead of only showing them")))]
pub(crate) struct ResumeOptions {
    #[command(flatten)]
    pub(crate) target: Target,
    #[command(flatten)]
    all: All,
    /// With --all, leave this key paused. Can be repeated
    #[arg(
        long,
        value_name = "KEY",
        conflicts_with = "key",
        allow_hyphen_values = true
    )]
    except: Vec<String>,
}

#[derive(clap::Args)]
struct All {
    /// Instead of one key, take every job and leader that `list` shows
    #[arg(long, conflicts_with_all = ["key", "json"])]
    all: bool,
    #[command(flatten)]
    limit: Limit,
}

/// Makes the key optional beside `--all`.
fn unless_all(key: clap::Arg) -> clap::Arg {
    let key = key.required(false).required_unless_present("all");
    key.default_value_if("all", "true", "")
}

pub(crate) async fn pause(settings: &Settings, options: &PauseOptions) -> Result<(), Exit> {
    let PauseOptions { target, all, .. } = options;
    if all.all {
        return pause_all(settings, options.time, all.limit.limit, target.yes).await;
    }
    let mut change = Change::in_redis(settings, target, "pause").await?;
    let result = begin(&mut change, options.time, options.force).await;
    change.print(&result)?;
    result
}

/// Resuming one key harms nothing, so it needs no `--yes`.
pub(crate) async fn resume(settings: &Settings, options: &ResumeOptions) -> Result<(), Exit> {
    let ResumeOptions { target, all, .. } = options;
    if all.all {
        return resume_all(settings, &options.except, all.limit.limit, target.yes).await;
    }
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

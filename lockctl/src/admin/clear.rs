//! `rerun` and `clear-result`, which clear the record of finished work.

use std::time::Duration;

use lock_runtime::__private::{Purpose, is_in_memory};
use lock_runtime::admin::{LockStatus, ReceiptKind, RunOutcome};

use super::change::{Change, nothing_done, too_few_nodes};
use super::{NO_DATABASE, Target, Tools};
use crate::exit::{Exit, warn};
use crate::settings::Settings;

pub(crate) async fn rerun(settings: &Settings, target: &Target, force: bool) -> Result<(), Exit> {
    let mut change = begin(settings, target).await?;
    let result = clear_last_run(&mut change, force).await;
    end(change, result)
}

pub(crate) async fn clear_result(settings: &Settings, target: &Target) -> Result<(), Exit> {
    let mut change = begin(settings, target).await?;
    let result = clear_stored_result(&mut change).await;
    end(change, result)
}

async fn begin(settings: &Settings, target: &Target) -> Result<Change, Exit> {
    let tools = Tools::new(settings, Purpose::Repair).await?;
    let lock = tools.inspect(&target.key).await?;
    Ok(Change::new(settings, target, tools, lock))
}

fn end(mut change: Change, result: Result<(), Exit>) -> Result<(), Exit> {
    change.print(&result)?;
    if !change.tools.has_database() {
        warn(NO_DATABASE);
    }
    result
}

async fn clear_last_run(change: &mut Change, force: bool) -> Result<(), Exit> {
    if !force {
        keep_commit(change)?;
    }
    change.confirm(&format!("let the job {} run again", change.key))?;
    require(change, change.lock.last_run.is_some(), "last run")?;

    let only_in_database = if force || change.lock.receipt.is_some() {
        change.tools.clear_last_run(&change.lock.key).await?
    } else {
        // A run that commits just now must keep its record.
        change.tools.locks.clear_last_run(&change.lock.key).await?;
        false
    };
    report_cleared(change, only_in_database).await;
    if is_in_memory(&change.tools.locks) {
        let advice = "A replica without Redis keeps its last run in memory, so restart all replicas first.\n";
        change.output.text.push_str(advice);
    }
    Ok(())
}

async fn clear_stored_result(change: &mut Change) -> Result<(), Exit> {
    change.confirm(&format!("clear the stored result of {}", change.key))?;
    let exists = change.lock.result.is_some() || change.lock.doubt.is_some();
    require(change, exists, "stored result")?;

    let only_in_database = change.tools.clear_result(&change.lock.key).await?;
    report_cleared(change, only_in_database).await;
    Ok(())
}

/// Fails if the command would delete a record in the database, or if it is for a failed run, which has left no record.
fn keep_commit(Change { lock, key, .. }: &Change) -> Result<(), Exit> {
    let has_record = matches!(
        lock.receipt,
        Some(ReceiptKind::JobRun | ReceiptKind::Unreadable)
    );
    let success = lock.last_run.as_ref();
    let has_failed = lock.runs.first().is_some_and(|run| {
        let is_later = success.is_none_or(|last| run.tick > Some(last.tick));
        is_later && !matches!(run.outcome, RunOutcome::Running | RunOutcome::Succeeded)
    });
    let committed = success.map_or(
        "has a record that this version cannot read".to_owned(),
        ToString::to_string,
    );
    let reason = match (has_failed, has_record) {
        (true, _) if has_record || success.is_none() => format!(
            "the latest run of {key} has not succeeded, so nothing needs clearing, and its next call runs it again; \
             to start that now, use `rerun --now` for this job or its outer job"
        ),
        (_, true) => format!(
            "{key} {committed}, and that run has committed in the database, so it would commit twice; \
             check the key, and add --force only if that work has been reversed, or its tick was wrong"
        ),
        _ => return Ok(()),
    };
    Err(nothing_done(&reason))
}

/// Fails if there is nothing to clear.
fn require(change: &Change, exists: bool, what: &str) -> Result<(), Exit> {
    let Change { lock, key, .. } = change;
    if exists || lock.receipt.is_some() || lock.nodes.iter().any(|node| node.is_unreadable) {
        Ok(())
    } else if lock.status() == LockStatus::Unknown {
        Err(too_few_nodes(lock))
    } else if change.tools.has_database() {
        Err(nothing_done(&format!("{key} has no {what}")))
    } else {
        Err(nothing_done(&format!("{key} has no {what} in Redis")))
    }
}

async fn report_cleared(change: &mut Change, only_in_database: bool) {
    if only_in_database {
        warn(
            "only the database is cleared, and Redis may have its own record; clear again when Redis is back",
        );
    }
    // Clearing acquires the lock, so let the release reach slow nodes before the process exits.
    change.tools.locks.shutdown(Duration::ZERO).await;

    let last_run = change.lock.last_run.as_ref();
    let has_due_time = last_run.is_some_and(|run| run.due().is_some());
    let limit = match (has_due_time, is_in_memory(&change.tools.locks)) {
        (false, _) => "",
        (true, true) => "; with cron, only within catch_up after a due time",
        (true, false) => {
            "; with cron, only within catch_up (--catch-up) after a due time, or with `rerun --now`"
        }
    };
    let unless = if change.tools.has_database() {
        ""
    } else {
        ", unless a database has its idempotency record"
    };
    let text = format!(
        "{}: runs again at the next call{unless}{limit}\n",
        change.key
    );
    change.output.add(&text);
}

//! `release`.

use lock_runtime::LockOwner;
use lock_runtime::admin::LockStatus;

use super::change::{Change, nothing_done};
use super::{Target, json};
use crate::exit::{Exit, OUTAGE, warn};
use crate::settings::Settings;

pub(crate) async fn release(
    settings: &Settings,
    target: &Target,
    permit: Option<usize>,
) -> Result<(), Exit> {
    let mut change = Change::in_redis(settings, target, "release").await?;
    let result = take(&mut change, permit).await;
    change.print(&result)?;

    let Change { lock, key, .. } = &change;
    if permit.unwrap_or(0) == 0 {
        advise_on_pause(&change);
    }
    if let (None, Some(other)) = (permit, lock.permits.first()) {
        warn(&format!(
            "other permits of {key} are in use, and are not affected; to release one, add --permit {}",
            other.index
        ));
    }
    result
}

async fn take(change: &mut Change, permit: Option<usize>) -> Result<(), Exit> {
    let index = permit.unwrap_or(0);
    let what = if permit.is_none() && change.lock.permits.is_empty() {
        change.key.clone()
    } else {
        format!("permit {index} of {}", change.key)
    };
    change.confirm(&format!("take {what} from its holder"))?;

    let locks = &change.tools.locks;
    let forced = locks.force_release_permit(&change.lock.key, index).await?;
    change.output.add(&forced.to_string());
    change.output.value["free_in_ms"] = forced.free_in().map(json::millis).into();
    let mut owners = forced.nodes.iter().flat_map(|node| &node.taken_from);
    if forced.is_complete() && owners.all(LockOwner::is_pause) {
        return Err(nothing_done(&format!("{what} is not held")));
    }
    Exit::unless(forced.is_complete(), OUTAGE)
}

/// Warns that `release` does not end a pause, or that a job will start again.
fn advise_on_pause(Change { lock, key, .. }: &Change) {
    if let LockStatus::Paused { .. } = lock.status() {
        warn(&format!(
            "{key} is paused; to end the pause, use `lockctl resume`"
        ));
    } else if lock.is_job {
        let advice = "to keep it stopped, use `lockctl pause`";
        warn(&format!("{key} is a job, which will start again; {advice}"));
    }
}

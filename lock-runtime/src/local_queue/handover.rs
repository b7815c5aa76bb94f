//! What happens to a lock after its function has ended: the next caller in this process gets it, or it is released.
//!
//! A handover needs no request to the nodes. They see one owner that keeps the lock. So the lock has to be as good as a
//! new one, and other processes need their turn:
//!
//! | the lock is handed over if | because |
//! |---|---|
//! | it was acquired from the nodes less than [`MAX_AGE`] ago, and was handed over less than [`MAX_HANDOVERS`] times | other processes wait |
//! | the next caller wants only this lock, with the same TTL | the nodes know one TTL |
//! | at least 95 % of its usable time is left | the next caller asked for all of it |
//! | there is a fencing token for the next caller, if it needs one | tokens have to grow |
//! | it does not have to stay for `hold_at_least` | |
//! | the last renewal did not fail, and the manager is open | |

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::{HandoverNeeds, Turn};
use crate::quorum::rules::validity;
use crate::quorum::{Found, Grant, Release};

const MAX_AGE: Duration = Duration::from_millis(50);

/// So many fencing tokens are reserved.
const MAX_HANDOVERS: u32 = 1_000;

/// One twentieth of the usable time may be over.
const AGED: u32 = 20;

/// If other processes wait, the callers of this process wait for this time after a release. It is longer than the time
/// for which the other processes wait for the first of them.
const STAND_BACK: Duration = Duration::from_millis(12);

/// How many fencing tokens to reserve, if the next caller needs this.
pub(crate) fn tokens(ttl: Duration, next: Option<HandoverNeeds>) -> u64 {
    match next {
        Some(next) if next.alone && next.ttl == ttl => u64::from(MAX_HANDOVERS),
        _ => 1,
    }
}

/// Gives a good lock to the next caller, or releases it. `None`: it was handed over.
pub(crate) fn pass_on(turn: Turn, grant: Grant) -> Option<Release> {
    let now = grant.quorum.runtime.now();
    let (turn, grant) = match &turn.slot {
        _ if !may_go_on(&grant, now) => (turn, grant),
        Some(slot) => Arc::clone(&slot.set).offer(turn, grant)?,
        None => turn.hand_over(grant, |grant, needs| fits(grant, needs, now))?,
    };
    Some(release(turn, grant))
}

pub(super) fn may_go_on(grant: &Grant, now: Instant) -> bool {
    now.saturating_duration_since(grant.sent) < MAX_AGE
        && grant.handovers + 1 < MAX_HANDOVERS
        && grant.keep_until.is_none_or(|until| until <= now)
        && grant.quorum.lifecycle.is_open()
}

pub(super) fn fits(grant: &Grant, needs: &HandoverNeeds, now: Instant) -> bool {
    let left = grant.until().saturating_duration_since(now);
    let usable = validity::usable(grant.ttl).unwrap_or_default();
    let has_token = || grant.fence.is_some_and(|block| block.rest().is_some());
    needs.alone
        && needs.ttl == grant.ttl
        && left >= usable.saturating_sub(usable / AGED)
        && (!needs.fenced || has_token())
}

/// Accepts a lock that was handed over. Returns `None` if its time was over meanwhile.
pub(crate) fn take_over(mut grant: Grant, needs: HandoverNeeds) -> Option<Grant> {
    grant.handovers += 1;
    grant.keep_until = None;
    grant.found = Found::Nothing;
    if needs.fenced {
        grant.fence = Some(grant.fence?.rest()?);
    }
    grant.check_time().ok()?;
    Some(grant)
}

/// Releases the lock, and then gives the turn to the next caller, so that the next request arrives after the release.
pub(crate) fn release(turn: Turn, grant: Grant) -> Release {
    let quorum = Arc::clone(&grant.quorum);
    let release = grant.release();
    if quorum.other_processes.wait_for(turn.key()) {
        // A set of permits exists only while it is used.
        let set = turn.slot.as_ref().map(|slot| Arc::clone(&slot.set));
        let turn = match &set {
            Some(set) => set.stand_back(),
            None => Some(turn),
        };
        quorum.runtime.spawn(async move {
            sleep(STAND_BACK).await;
            drop((turn, set));
        });
    }
    release
}

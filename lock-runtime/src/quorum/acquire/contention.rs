//! Resolves contention between clients that request a lock at the same time.
//!
//! **In a split vote**, each client wins some nodes but none has a quorum. If all gave up, a cron job would not run,
//! and if all retried immediately, the vote could split forever. To break the tie, all clients
//! [rank](crate::quorum::rules::ranking) the nodes in the same order. The client that won the highest-ranked node
//! *leads*, and the others back off:
//!
//! | the client | does this |
//! |---|---|
//! | won the highest-ranked node that responded | leads: keeps its partial grants and retries the other nodes |
//! | did not win that node | releases its partial grants, then sends read-only probes |
//! | sees that another client has a majority | reports that the lock is busy |
//! | sees enough free nodes for a majority | tries the highest-ranked free node, and leads if that grants the lock |
//!
//! Two clients can lead at once if they received responses from different nodes. This is safe because each still needs
//! a quorum. The tie-break has a time limit, because the leading client may have crashed. After that, the lock is
//! reported as busy.
//!
//! **After a release**, waiting processes are notified at the same time. To avoid a split vote, each contacts the
//! highest-ranked node first, and the others only once that node has granted the lock. A rejection then costs one
//! request and leaves nothing to release. One node cannot prove that the lock is busy, however, so a waiting client
//! sometimes contacts all nodes. For this request, but not for the tie-break, a [slow node](crate::quorum::slow_nodes)
//! is normally ranked last.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::round::Round;
use crate::node::Answer;
use crate::quorum::grant::Grant;
use crate::quorum::rules::votes::{Decision, majority};
use crate::quorum::{AcquireRequest, NotAcquired, Quorum};
use crate::util::time::between;

/// The time limit for a tie-break, as a multiple of `node_timeout`.
pub(super) const TIE_BREAK_TIMEOUT_FACTOR: u32 = 3;

/// How many times a client probes the nodes before it reports the lock as busy.
const MAX_PROBES: u32 = 24;

/// How many times a leading client retries the other nodes before it gives up.
const MAX_LEADER_RETRIES: u32 = 6;

/// The bounds of the jittered backoff, which grows with each retry.
const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(25));

fn backoff(retry: u32) -> Duration {
    let (min, max) = BACKOFF_RANGE;
    between(min, (min * 4 * (retry + 1)).min(max))
}

/// Breaks the tie after a split vote, within the time and retry limits. See the [module](self).
pub(super) async fn break_tie(split: Round) -> Result<Grant, NotAcquired> {
    let quorum = Arc::clone(&split.grant.quorum);
    let request = split.request.clone();
    let ranks = quorum.ranks(&split.grant.owner.key);
    let until = tie_break_deadline(&quorum, request.ttl);
    let mut round = split;
    if won_first_node(&round, &ranks) {
        match lead(&round, until).await {
            Decision::Split => {}
            decision => return round.conclude(decision).await,
        }
    }
    // Let another client lead. Each probe starts a new round, which requests the lock if enough nodes are free.
    let mut refusing = Vec::new();
    for retry in 0..MAX_PROBES {
        if until <= Instant::now() {
            break;
        }
        // A node may respond to a probe but not grant the lock, for example if it is out of memory.
        refusing.extend(round.failed());
        // Dropping the round releases its partial grants.
        drop(round);
        sleep(backoff(retry)).await;

        round = Round::new(&quorum, &request)?;
        let decision = round.probe().await;
        if let Decision::Busy | Decision::NoQuorum = decision {
            return round.conclude(decision).await;
        }
        if let Some(free) = first_free_node(&round, &ranks, &refusing)
            && round.ask_one(free).await
        {
            round.ask_all();
            match lead(&round, until).await {
                Decision::Split => {}
                decision => return round.conclude(decision).await,
            }
        }
    }
    round.conclude(Decision::Split).await
}

/// Contacts the highest-ranked usable node before the others. See the [module](self).
pub(super) async fn acquire_in_order(
    quorum: &Arc<Quorum>,
    request: &AcquireRequest,
) -> Result<Grant, NotAcquired> {
    let ranks = quorum
        .ranks_for_request(&request.wire_key(&quorum.context.prefix))
        .await;
    let mut round = Round::new(quorum, request)?;
    if round.needs_probe() {
        Box::pin(round.probe_first()).await?;
    }
    let may_fail = ranks.len() - majority(ranks.len());
    for &first in ranks.iter().take(may_fail + 1) {
        if round.ask_one(first).await {
            round.ask_all();
            let decision = lead(&round, tie_break_deadline(quorum, request.ttl)).await;
            return round.conclude(decision).await;
        }
        if let Some(Ok(Answer::Held(_))) = round.reply(first) {
            round.grant.owner.sent_to.clear(first);
            return round.conclude(Decision::Busy).await;
        }
    }
    round.conclude(Decision::NoQuorum).await
}

/// The deadline for a tie-break that starts now.
fn tie_break_deadline(quorum: &Quorum, ttl: Duration) -> Instant {
    let now = Instant::now();
    let max = quorum
        .node_timeout
        .saturating_mul(TIE_BREAK_TIMEOUT_FACTOR)
        .min(ttl);
    now.checked_add(max).unwrap_or(now)
}

/// Retries the other nodes while the vote is split, until the deadline, the retry limit or a shutdown.
async fn lead(round: &Round, until: Instant) -> Decision {
    let lifecycle = &round.grant.quorum.context.lifecycle;
    for retry in 0..MAX_LEADER_RETRIES {
        match round.wait_for_decision().await {
            Decision::Split
                if Instant::now() < until && lifecycle.accepts(round.request.origin) => {}
            decision => return decision,
        }
        sleep(backoff(retry)).await;
        round.ask_all();
    }
    round.wait_for_decision().await
}

/// The highest-ranked free node, if enough nodes are free for a quorum.
fn first_free_node(round: &Round, ranks: &[usize], refusing: &[usize]) -> Option<usize> {
    let is_free =
        |node: &&usize| round.reply(**node) == Some(Ok(Answer::Free)) && !refusing.contains(node);
    let mut nodes = ranks.iter().filter(is_free);
    let first = nodes.next()?;
    (nodes.count() + 1 >= majority(ranks.len())).then_some(*first)
}

/// Whether the highest-ranked node that responded without an error granted the lock.
fn won_first_node(round: &Round, ranks: &[usize]) -> bool {
    let mut answers = ranks.iter().filter_map(|&node| round.reply(node)?.ok());
    matches!(answers.next(), Some(Answer::Granted { .. }))
}

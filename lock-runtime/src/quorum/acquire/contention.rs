//! Several clients want a lock at the same moment.
//!
//! **A split vote**: each client may win some nodes, and none a majority. If all gave up, a cron job would not run at
//! all. If all tried again at once, the votes could split forever. So all clients [rank](crate::quorum::rules::ranking) the
//! nodes in the same way. The client that was granted the lock by the first node continues, and the others let it:
//!
//! | the client | does this |
//! |---|---|
//! | was granted the lock by the first node that answered it | leads: keeps its votes, and asks the other nodes again |
//! | was not | releases its votes, and then only looks at the nodes |
//! | sees that another client has a majority | reports that the lock is busy |
//! | sees enough free nodes for a majority | asks the first free node, and leads if that grants the lock |
//!
//! Two clients can lead at once, if different nodes answered them first. A majority is still needed, so only one gets
//! the lock. All this ends after a short time, because the leader may have crashed. Then the lock counts as busy.
//!
//! **After a release**, all waiting processes know it at once. To avoid a split vote, they ask the first node alone,
//! and the others only once it has granted the lock. If it refuses, the client has sent one request, and has nothing to
//! release. But one node cannot prove that the lock is busy. So a waiting client sometimes asks all nodes.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::round::Round;
use crate::node::Answer;
use crate::quorum::grant::Grant;
use crate::quorum::rules::votes::{Decision, majority};
use crate::quorum::{AcquireRequest, NotAcquired, Quorum};
use crate::util::time::between;

/// A split vote is settled within this many times `node_timeout`.
pub(super) const PATIENCE: u32 = 3;

/// How often a client looks at the nodes before the lock counts as busy.
const MAX_LOOKS: u32 = 24;

/// How often a leader asks the other nodes again before it gives up.
const MAX_REPEATS: u32 = 6;

/// The bounds of the pause before the nodes are asked again. It grows.
const PAUSE: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(25));

fn pause(number: u32) -> Duration {
    let (min, max) = PAUSE;
    between(min, (min * 4 * (number + 1)).min(max))
}

/// Continues after a split vote, until a client has the lock. See the [module](self).
pub(super) async fn settle(split: Round) -> Result<Grant, NotAcquired> {
    let quorum = Arc::clone(&split.grant.quorum);
    let request = split.request.clone();
    let ranks = quorum.ranks(&split.grant.owner.key);
    let until = patience(&quorum, request.ttl);
    let mut round = split;
    if has_first_node(&round, &ranks) {
        match lead(&round, until).await {
            Decision::Split => {}
            decision => return round.conclude(decision).await,
        }
    }
    // Another client leads. Each look is a new round, and only the last one can end with the lock.
    let mut refusing = Vec::new();
    for number in 0..MAX_LOOKS {
        if until <= Instant::now() {
            break;
        }
        // A node may answer a look, but not grant the lock, for example if its memory is full.
        refusing.extend(round.failed());
        // This releases the votes.
        drop(round);
        sleep(pause(number)).await;

        round = Round::new(&quorum, &request)?;
        let decision = round.look().await;
        if let Decision::Busy | Decision::NoQuorum = decision {
            return round.conclude(decision).await;
        }
        if let Some(free) = first_free_node(&round, &ranks, &refusing)
            && (round.ask_one(free).await || round.is_done_at(free))
        {
            round.ask(|_| true);
            match lead(&round, until).await {
                Decision::Split => {}
                decision => return round.conclude(decision).await,
            }
        }
    }
    round.conclude(Decision::Split).await
}

/// Asks one node before the others. See the [module](self).
pub(super) async fn acquire_in_order(
    quorum: &Arc<Quorum>,
    request: &AcquireRequest,
) -> Result<Grant, NotAcquired> {
    let round = Round::new(quorum, request)?;
    let ranks = quorum.ranks(&round.grant.owner.key);
    let may_fail = ranks.len() - majority(ranks.len());
    for &first in ranks.iter().take(may_fail + 1) {
        // One record is no proof that the job is done.
        if round.ask_one(first).await || round.is_done_at(first) {
            round.ask(|_| true);
            let decision = lead(&round, patience(quorum, request.ttl)).await;
            return round.conclude(decision).await;
        }
        if let Some(Ok(Answer::Held(_))) = round.reply(first) {
            round.grant.owner.sent_to.clear(first);
            return round.conclude(Decision::Busy).await;
        }
    }
    round.conclude(Decision::NoQuorum).await
}

/// Until when a client settles a split vote.
fn patience(quorum: &Quorum, ttl: Duration) -> Instant {
    let now = Instant::now();
    let max = quorum.node_timeout.saturating_mul(PATIENCE).min(ttl);
    now.checked_add(max).unwrap_or(now)
}

/// Asks the other nodes again until a client has a majority, or the time is over.
async fn lead(round: &Round, until: Instant) -> Decision {
    let lifecycle = &round.grant.quorum.lifecycle;
    for number in 0..MAX_REPEATS {
        match round.decide().await {
            Decision::Split if Instant::now() < until && lifecycle.admits(round.request.origin) => {
            }
            decision => return decision,
        }
        sleep(pause(number)).await;
        round.ask(|_| true);
    }
    round.decide().await
}

/// The first free node, if there are enough free nodes for a majority.
fn first_free_node(round: &Round, ranks: &[usize], refusing: &[usize]) -> Option<usize> {
    let is_free =
        |node: &&usize| round.reply(**node) == Some(Ok(Answer::Free)) && !refusing.contains(node);
    let mut nodes = ranks.iter().filter(is_free);
    let first = nodes.next()?;
    (nodes.count() + 1 >= majority(ranks.len())).then_some(*first)
}

/// Whether the first node that answered has granted the lock.
fn has_first_node(round: &Round, ranks: &[usize]) -> bool {
    let mut answers = ranks.iter().filter_map(|&node| round.reply(node)?.ok());
    matches!(answers.next(), Some(Answer::Granted { .. }))
}

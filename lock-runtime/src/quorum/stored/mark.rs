//! In-doubt markers, which ensure that only one function per key passes its point of no return.
//!
//! To pass, a function must store its marker on a majority. A node accepts a marker only from the lock's holder, and
//! only if it has neither a result nor another marker, so no later function can reach a majority.
//!
//! Storing a result or committing deletes the markers, even on a node that lacks the result. An earlier function's
//! delayed requests could then complete a majority, so a function passes only if its lease is still valid after the
//! responses have arrived.
//!
//! A marker carries its function's fencing token. A delayed deletion under that token therefore never removes a later
//! function's marker, and a marker from before an operator cleared the result is ignored.
//!
//! On a frozen server, a point of no return fails, and its marker is withdrawn on the same connection. The key can
//! still be left in doubt if a busy process exits before that server resumes, because Redis reads only the first few
//! kilobytes from a closed connection.

mod withdrawals;

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use super::Found;
use crate::error::{LockError, Vote};
use crate::key::LockKey;
use crate::node::{Action, Answer, NodeCommand, Ownership, TOKEN_LIMIT};
use crate::quorum::late::CanVote;
use crate::quorum::replies::{Inbox, IsDecided, Reply, count};
use crate::quorum::rules::votes::majority;
use crate::quorum::{Grant, Quorum};

pub(in crate::quorum) use withdrawals::Withdrawals;

/// Fails if the holder's lease has ended.
type CheckLease<'a> = &'a (dyn Fn() -> Result<(), LockError> + Sync);

/// A lock holder's handle for storing, reading and deleting its key's in-doubt markers.
#[derive(Clone, Debug)]
pub(crate) struct Marks {
    quorum: Arc<Quorum>,
    key: LockKey,
    owner: Arc<Ownership>,
    ttl: Duration,
    token: u64,
    cleared: u64,
}

impl Grant {
    /// Returns the handle for this holder's in-doubt marker, or `None` if the lock has no fencing token.
    pub(crate) fn marks(&self) -> Option<Marks> {
        Some(self.marks_as(Arc::clone(&self.owner), self.fencing_token()?))
    }

    /// Returns a handle to any in-doubt marker that the nodes have for this key. Its owner token holds no lock, so it
    /// cannot store a marker.
    ///
    /// A function with `database` usually has no fencing token, so the handle uses `TOKEN_LIMIT`, and its `delete` removes any
    /// marker. If delayed, it can remove the marker of a later function without `database`. `docs/operations/rollouts.md`
    /// requires stopping such processes first, or a separate duplicate check.
    pub(crate) fn earlier_marks(&self) -> Option<Marks> {
        let token = self.quorum.context.owner_tokens.fresh(None).ok()?;
        let non_holder = Ownership::new(Arc::clone(&self.owner.key), token);
        Some(self.marks_as(non_holder, TOKEN_LIMIT))
    }

    fn marks_as(&self, owner: Arc<Ownership>, token: u64) -> Marks {
        Marks {
            quorum: Arc::clone(&self.quorum),
            key: self.key.clone(),
            owner,
            ttl: self.ttl,
            token,
            cleared: match &self.found {
                Found::NoResult { cleared, .. } => *cleared,
                Found::Result(clearing) => clearing.token,
                _ => 0,
            },
        }
    }
}

impl Marks {
    /// Stores this holder's marker on a majority, and checks that the lease is still valid. The marker is withdrawn on
    /// failure, or if the future is dropped.
    pub(crate) async fn store(
        self,
        life: Duration,
        check_lease: CheckLease<'_>,
    ) -> Result<(), LockError> {
        let mut unconfirmed = PendingMark(Some(self.clone()), life);
        self.quorum.withdrawals.send_now(&self.quorum, &self.key);
        let inbox = Inbox::<IsDecided>::new(self.quorum.nodes.len(), |replies| {
            is_stored(replies) || other_mark_age(replies).is_some()
        });
        let has_stored = |reply: &Reply| matches!(reply, Some(Ok(Answer::Granted { .. })));
        self.mark(&inbox, life, has_stored, check_lease).await?;
        inbox.read(|replies| match other_mark_age(replies) {
            Some(age) => Err(LockError::InDoubt {
                key: self.key.clone(),
                age,
            }),
            None if is_stored(replies) => Ok(()),
            None => Err(self.failed(replies, NOT_STORED)),
        })?;
        check_lease()?;
        unconfirmed.0 = None;
        Ok(())
    }

    /// Returns the age of another function's marker, if one is found. A function that passed its point of no return has
    /// its marker on a majority, so any majority of responses reveals it.
    pub(crate) async fn read_age(
        &self,
        check_lease: CheckLease<'_>,
    ) -> Result<Option<Duration>, LockError> {
        let inbox = Inbox::<IsDecided>::new(self.quorum.nodes.len(), |replies| {
            has_majority(replies) || other_mark_age(replies).is_some()
        });
        let has_responded = |reply: &Reply| matches!(reply, Some(Ok(_)));
        self.mark(&inbox, self.ttl, has_responded, check_lease)
            .await?;
        inbox.read(|replies| match other_mark_age(replies) {
            None if !has_majority(replies) => Err(self.failed(replies, NOT_ASKED)),
            age => Ok(age),
        })
    }

    /// Deletes this holder's marker. Waits for all nodes, because a single remaining marker can cause `InDoubt`.
    pub(crate) async fn withdraw(self, life: Duration) -> Result<(), LockError> {
        self.clone().withdraw_in_background(life);
        let inbox = Inbox::<IsDecided>::new(self.quorum.nodes.len(), |_| false);
        self.send(&inbox, Action::Unmark(self.token..=self.token));
        inbox.wait_for_all().await;
        inbox.read(|replies| match replies {
            _ if has_majority(replies) => Ok(()),
            _ => Err(self.failed(replies, NOT_DELETED)),
        })
    }

    /// Deletes the markers of this holder and earlier ones, after a commit or after the key's result was stored or
    /// cleared. Returns whether a majority confirmed the deletion. A leftover marker is safe: at worst it causes
    /// `InDoubt`.
    pub(crate) async fn delete(self) -> bool {
        let inbox = Inbox::<IsDecided>::new(self.quorum.nodes.len(), has_majority);
        self.send(&inbox, Action::Unmark(0..=self.token));
        inbox.wait_for_decision().await;
        inbox.read(has_majority)
    }

    /// Sends the marker to all nodes, and waits for their votes. Fails if the lease ends while they are late.
    ///
    /// The future is boxed, so that its timer does not become part of each guarded function's type.
    fn mark<'a>(
        &'a self,
        inbox: &'a Arc<Inbox<IsDecided>>,
        life: Duration,
        can_vote: CanVote,
        check_lease: CheckLease<'a>,
    ) -> Pin<Box<dyn Future<Output = Result<(), LockError>> + Send + Sync + 'a>> {
        let quorum = &self.quorum;
        let action = Action::Mark {
            token: self.token,
            cleared: self.cleared,
            ttl: life,
        };
        let sent = quorum.context.now();
        let request =
            NodeCommand::with_late_timeout(&self.owner, action, quorum.deadline(), Some(self.ttl));
        inbox.send(&quorum.nodes, &request, |_, _| true);
        Box::pin(async move {
            inbox.wait_for_decision().await;
            if !inbox.depends_on_late_responses() {
                return Ok(());
            }
            // A silent server may have been replaced by one that lacks the marker. Its connection will also be closed
            // soon, and the withdrawal must be written before that.
            let may_wait = || {
                quorum.is_available(&self.key)
                    && quorum.context.since(sent) < self.ttl
                    && check_lease().is_ok()
            };
            let late = quorum.wait_for_late_responses(inbox, &self.owner.key, can_vote, may_wait);
            quorum.context.runtime.run(pin!(late)).await;
            check_lease()
        })
    }

    fn send(&self, inbox: &Arc<Inbox<IsDecided>>, action: Action) {
        let request = NodeCommand::new(&self.owner, action, self.quorum.deadline());
        inbox.send(&self.quorum.nodes, &request, |_, _| true);
    }

    fn failed(&self, replies: &[Reply], reason: &str) -> LockError {
        let votes = self
            .quorum
            .votes(replies, |_, reply| match reply.as_ref()? {
                Ok(Answer::Granted { .. }) => Some(Vote::Granted),
                Ok(_) => Some(Vote::NotOurs),
                Err(error) => Some(Vote::from(error)),
            });
        LockError::no_quorum(&self.key, reason, votes)
    }
}

const NOT_STORED: &str = "the call did not pass its point of no return, because too few lock nodes have stored the in-doubt marker; try again";
const NOT_ASKED: &str =
    "too few lock nodes have answered the search for an in-doubt marker; try again";
const NOT_DELETED: &str =
    "it may stay in doubt, because too few lock nodes have deleted its in-doubt marker";

fn is_stored(replies: &[Reply]) -> bool {
    count(replies, |answer| {
        matches!(answer, Ok(Answer::Granted { .. }))
    }) >= majority(replies.len())
}

fn has_majority(replies: &[Reply]) -> bool {
    count(replies, Result::is_ok) >= majority(replies.len())
}

/// Returns the age of another function's marker, if any node reported one.
fn other_mark_age(replies: &[Reply]) -> Option<Duration> {
    replies.iter().find_map(|reply| match reply {
        Some(Ok(Answer::Marked(age))) => Some(*age),
        _ => None,
    })
}

/// A guard that withdraws an unconfirmed marker when dropped. The duration is the marker's TTL.
struct PendingMark(Option<Marks>, Duration);

impl Drop for PendingMark {
    fn drop(&mut self) {
        if let Some(marks) = self.0.take() {
            marks.withdraw_in_background(self.1);
        }
    }
}

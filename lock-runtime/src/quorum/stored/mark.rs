//! Agrees that only one function of a key passes its point of no return.
//!
//! That function has its mark on a majority. A node stores a mark only for the holder of the lock, and only if it has no result and
//! no other mark. So no later function gets a majority.
//!
//! A result or a commit deletes the marks, also on a node without that result. Late requests of an earlier function could then
//! complete a majority. So a function only passes if its lease has lasted until the answers.
//!
//! A mark has the fencing token of its function. So a late deletion never hits the mark of a later function, and a mark from before
//! a clearing does not count.

mod withdrawals;

use std::sync::Arc;
use std::time::Duration;

use super::Found;
use crate::error::{LockError, Vote};
use crate::key::LockKey;
use crate::node::{Action, Answer, NodeCommand, Ownership, TOKEN_LIMIT};
use crate::quorum::replies::{Count, Inbox, Reply, count};
use crate::quorum::rules::votes::majority;
use crate::quorum::{Grant, Quorum};

pub(in crate::quorum) use withdrawals::Withdrawals;

/// The marks of one key, as its holder sees them.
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
    /// `None`: the lock has no fencing token.
    pub(crate) fn marks(&self) -> Option<Marks> {
        Some(self.marks_as(Arc::clone(&self.owner), self.token()?))
    }

    /// All marks of its key, for a function whose own mark is in the table. The owner has no lock, so it can store none.
    #[cfg_attr(
        not(feature = "remember"),
        allow(dead_code, reason = "it is for results")
    )]
    pub(crate) fn earlier_marks(&self) -> Option<Marks> {
        let token = self.quorum.tokens.fresh(None).ok()?;
        let stranger = Ownership::new(Arc::clone(&self.owner.key), token);
        Some(self.marks_as(stranger, TOKEN_LIMIT))
    }

    fn marks_as(&self, owner: Arc<Ownership>, token: u64) -> Marks {
        Marks {
            quorum: Arc::clone(&self.quorum),
            key: self.key.clone(),
            owner,
            ttl: self.ttl,
            token,
            cleared: match &self.found {
                Found::Room { cleared, .. } => *cleared,
                Found::Result(clearing) => clearing.token,
                _ => 0,
            },
        }
    }
}

impl Marks {
    /// Succeeds if a majority has stored the mark of this holder within its lease. Otherwise, or if the future is dropped, the mark is
    /// taken back.
    pub(crate) async fn store(
        self,
        life: Duration,
        check_lease: impl FnOnce() -> Result<(), LockError>,
    ) -> Result<(), LockError> {
        let mut unconfirmed = PendingMark(Some(self.clone()), life);
        self.quorum.withdrawals.send_now(&self.quorum, &self.key);
        let inbox = Inbox::<Count>::new(self.quorum.nodes.len(), |replies| {
            is_stored(replies) || doubt(replies).is_some()
        });
        self.send(&inbox, self.mark(life));
        inbox.enough().await;
        inbox.read(|replies| match doubt(replies) {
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

    /// The age of a mark, if there is one. A mark that counts is on a majority, so each majority of answers has it.
    #[cfg_attr(
        not(feature = "remember"),
        allow(dead_code, reason = "it is for results")
    )]
    pub(crate) async fn look(&self) -> Result<Option<Duration>, LockError> {
        let inbox = Inbox::<Count>::new(self.quorum.nodes.len(), |replies| {
            has_majority(replies) || doubt(replies).is_some()
        });
        self.send(&inbox, self.mark(self.ttl));
        inbox.enough().await;
        inbox.read(|replies| match doubt(replies) {
            None if !has_majority(replies) => Err(self.failed(replies, NOT_ASKED)),
            age => Ok(age),
        })
    }

    /// Deletes the mark of this holder. It waits for all nodes, because one node with the mark is enough for doubt.
    pub(crate) async fn withdraw(self, life: Duration) -> Result<(), LockError> {
        self.clone().take_back(life);
        let inbox = Inbox::<Count>::new(self.quorum.nodes.len(), |_| false);
        self.send(&inbox, Action::Unmark(self.token..=self.token));
        inbox.all().await;
        inbox.read(|replies| match replies {
            _ if has_majority(replies) => Ok(()),
            _ => Err(self.failed(replies, NOT_DELETED)),
        })
    }

    /// The key has a result or a clearing, so the marks of this holder and of earlier ones end. Returns whether a majority has
    /// confirmed that. A mark that stays only causes doubt.
    pub(crate) async fn delete(self) -> bool {
        let inbox = Inbox::<Count>::new(self.quorum.nodes.len(), has_majority);
        self.send(&inbox, Action::Unmark(0..=self.token));
        inbox.enough().await;
        inbox.read(has_majority)
    }

    fn mark(&self, life: Duration) -> Action {
        Action::Mark {
            token: self.token,
            cleared: self.cleared,
            life,
        }
    }

    fn send(&self, inbox: &Arc<Inbox<Count>>, action: Action) {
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

const NOT_STORED: &str = "did not pass its point of no return, because too few lock nodes have stored the mark; try again";
const NOT_ASKED: &str =
    "did not pass its point of no return, because too few lock nodes have answered; try again";
const NOT_DELETED: &str = "may stay in doubt, because too few lock nodes have deleted its mark";

fn is_stored(replies: &[Reply]) -> bool {
    count(replies, |answer| {
        matches!(answer, Ok(Answer::Granted { .. }))
    }) >= majority(replies.len())
}

fn has_majority(replies: &[Reply]) -> bool {
    count(replies, Result::is_ok) >= majority(replies.len())
}

/// The age of another mark.
fn doubt(replies: &[Reply]) -> Option<Duration> {
    replies.iter().find_map(|reply| match reply {
        Some(Ok(Answer::Marked(age))) => Some(*age),
        _ => None,
    })
}

/// Takes the mark back when it is dropped. The time is the life of the mark.
struct PendingMark(Option<Marks>, Duration);

impl Drop for PendingMark {
    fn drop(&mut self) {
        if let Some(marks) = self.0.take() {
            marks.take_back(self.1);
        }
    }
}

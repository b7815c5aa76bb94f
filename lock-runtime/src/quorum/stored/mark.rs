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
use crate::node::{Action, Answer, NodeCommand, Ownership};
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
        Some(Marks {
            quorum: Arc::clone(&self.quorum),
            key: self.key.clone(),
            owner: Arc::clone(&self.owner),
            ttl: self.ttl,
            token: self.token()?,
            cleared: match self.found {
                Found::Room { cleared, .. } => cleared,
                _ => 0,
            },
        })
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
        let (token, cleared) = (self.token, self.cleared);
        let inbox = Inbox::<Count>::new(self.quorum.nodes.len(), |replies| {
            is_stored(replies) || doubt(replies).is_some()
        });
        self.send(
            &inbox,
            Action::Mark {
                token,
                cleared,
                life,
            },
        );
        inbox.enough().await;
        inbox.read(|replies| match doubt(replies) {
            Some(age) => Err(LockError::InDoubt {
                key: self.key.clone(),
                age,
            }),
            None if is_stored(replies) => Ok(()),
            None => Err(self.not_stored(replies)),
        })?;
        check_lease()?;
        unconfirmed.0 = None;
        Ok(())
    }

    /// The key has a result or a clearing, so the marks of this holder and of earlier ones end. Returns whether a majority has
    /// confirmed that. A mark that stays only causes doubt.
    pub(crate) async fn delete(self) -> bool {
        let inbox = Inbox::<Count>::new(self.quorum.nodes.len(), is_deleted);
        self.send(&inbox, Action::Unmark(0..=self.token));
        inbox.enough().await;
        inbox.read(is_deleted)
    }

    fn send(&self, inbox: &Arc<Inbox<Count>>, action: Action) {
        let request = NodeCommand::new(&self.owner, action, self.quorum.deadline());
        inbox.send(&self.quorum.nodes, &request, |_, _| true);
    }

    fn not_stored(&self, replies: &[Reply]) -> LockError {
        let votes = self
            .quorum
            .votes(replies, |_, reply| match reply.as_ref()? {
                Ok(Answer::Granted { .. }) => Some(Vote::Granted),
                Ok(_) => Some(Vote::NotOurs),
                Err(error) => Some(Vote::from(error)),
            });
        let reason = "did not pass its point of no return, because too few lock nodes have stored the mark; try again";
        LockError::no_quorum(&self.key, reason, votes)
    }
}

fn is_stored(replies: &[Reply]) -> bool {
    count(replies, |answer| {
        matches!(answer, Ok(Answer::Granted { .. }))
    }) >= majority(replies.len())
}

fn is_deleted(replies: &[Reply]) -> bool {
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

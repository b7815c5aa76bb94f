//! Reads who holds a busy lock, and watches for its release. The results are hints, and never grant a lock.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::Quorum;
use crate::error::{NodeVote, Vote};
use crate::key::LockKey;
use crate::node::{Holder, Position, WaiterId, Watched};
use crate::util::random::random;

impl Quorum {
    /// The id of a caller that begins to wait now.
    pub(crate) fn new_waiter(&self) -> WaiterId {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let id = self.id.get_or_init(|| random().unwrap_or(0));
        format!("{:016}-{id}", now.as_millis()).into()
    }

    /// Registers a waiter on the first node that responds, trying `preferred` and then the key's ranking. That node
    /// reports the holder and, if it can, the next change.
    ///
    /// Processes normally rank the nodes in the same way, so only one node has to know which of them wait.
    pub(crate) async fn watch(
        &self,
        key: &LockKey,
        waiter: &WaiterId,
        preferred: Option<usize>,
    ) -> Option<Watched> {
        let wire_key = key.prefixed(&self.context.prefix);
        for index in preferred
            .into_iter()
            .chain(self.ranks_with_slow_last(&wire_key))
        {
            let node = Arc::clone(&self.nodes[index]);
            let deadline = self.deadline();
            let watched = node.watch(Arc::clone(&wire_key), Arc::clone(waiter), deadline);
            if let Ok(watched) = deadline.limit(watched).await {
                if watched.position.ahead >= Position::LISTED {
                    // Many processes are waiting, so make the next call for this key start with one node, which avoids
                    // a split vote.
                    self.other_processes.record(key, index, true);
                }
                return Some(watched);
            }
        }
        None
    }

    /// Finds the highest-ranked node on which the majority's owner holds the lock, and returns it with that holder, whose
    /// time ends with its majority. Slow nodes rank last.
    pub(crate) async fn node_of_holder(&self, key: &LockKey) -> Option<(usize, Holder)> {
        let wire_key = key.prefixed(&self.context.prefix);
        let deadline = self.deadline();
        let holders = self.ask_all(deadline, |node, _| {
            node.holder(Arc::clone(&wire_key), deadline)
        });
        let holders: Vec<_> = holders.await.into_iter().map(|it| it.ok()?).collect();
        let mut ranked = self.ranks_with_slow_last(&wire_key).into_iter();
        ranked.find_map(|node| {
            let holder = holders[node].as_ref()?;
            let copies = holders
                .iter()
                .flatten()
                .filter(|it| it.owner == holder.owner);
            let mut copies: Vec<_> = copies.collect();
            copies.sort_by_key(|it| Reverse(it.remaining.unwrap_or(Duration::MAX)));
            Some((node, Holder::clone(copies.get(self.majority() - 1)?)))
        })
    }

    /// Reads the holder of a busy lock from a node that voted `Busy`.
    pub(crate) async fn holder(&self, key: &LockKey, votes: &[NodeVote]) -> Option<Holder> {
        let vote = votes.iter().find(|vote| vote.vote == Vote::Busy)?;
        let node = self.nodes.iter().find(|node| *node.name() == vote.node)?;
        let deadline = self.deadline();
        let holder = Arc::clone(node).holder(key.prefixed(&self.context.prefix), deadline);
        deadline.limit(holder).await.ok()?
    }
}

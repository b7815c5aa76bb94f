//! A fencing token and a bootstrap must not rest on too few nodes, or on a stale view of them.

use std::future::ready;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;

use super::*;
use crate::LockError;
use crate::context::Context;
use crate::node::NodeError;
use crate::quorum::startup::bootstrap;

/// Larger than any token that the clock proposes, so that each grant has to raise its own.
const STORED_TOKEN: u64 = 1 << 52;

#[derive(Debug, Default)]
struct ScriptedNode {
    name: Arc<str>,
    raises_tokens: bool,
    /// For how many reads the node is new. After them, it has voted and restarted.
    is_new_for: usize,
    reads: AtomicUsize,
}

impl Node for ScriptedNode {
    fn name(&self) -> &Arc<str> {
        &self.name
    }

    fn send(&self, request: &Arc<NodeCommand>, reply: ReplyTo) {
        request.begin_send(reply.node()).unwrap();
        reply.send(match request.action {
            Action::RaiseFence(_) if !self.raises_tokens => Err(NodeError::unreachable("gone")),
            Action::Release { .. } => Ok(Answer::Released { others_wait: false }),
            _ => Ok(Answer::granted(STORED_TOKEN)),
        });
    }

    fn voting_state(self: Arc<Self>, _: Deadline) -> Pending<VotingState> {
        let is_new = self.reads.fetch_add(1, SeqCst) < self.is_new_for;
        Box::pin(ready(Ok(VotingState::Abstains {
            remaining: TTL,
            new: is_new.then(|| "first run".into()),
        })))
    }

    not_used!(except voting_state);
}

fn quorum_of(nodes: [ScriptedNode; 3]) -> Arc<Quorum> {
    let nodes = nodes.map(|node| Arc::new(node) as Arc<dyn Node>);
    let runtime = Runtime::of_caller();
    Arc::new(Quorum::new(
        nodes.into_iter().collect(),
        TTL,
        Fences::default(),
        Context::new("", crate::config::DEFAULT_MAX_TTL, runtime),
    ))
}

#[tokio::test(start_paused = true)]
async fn a_raised_fencing_token_needs_a_majority() {
    for has_majority in [true, false] {
        let quorum = quorum_of(
            [true, has_majority, false].map(|raises_tokens| ScriptedNode {
                raises_tokens,
                ..ScriptedNode::default()
            }),
        );
        let mut request = plain_lock(&"k".into());
        request.fence_count = 1;

        let granted = quorum.attempt(&request, Strategy::AllAtOnce).await;
        match granted.map_err(|error| error.into_error(&request.key)) {
            Ok(grant) if has_majority => assert!(grant.fencing_token() > Some(STORED_TOKEN)),
            Err(LockError::NoQuorum { .. }) if !has_majority => {}
            other => panic!("{has_majority}: {:?}", other.map(drop)),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_are_bootstrapped_only_if_all_were_new_at_the_same_time() {
    for (reads, is_bootstrapped) in [(2, true), (1, false)] {
        let quorum = quorum_of([reads, 9, 9].map(|is_new_for| ScriptedNode {
            is_new_for,
            ..ScriptedNode::default()
        }));
        assert_eq!(bootstrap(&quorum).await, is_bootstrapped);
    }
}

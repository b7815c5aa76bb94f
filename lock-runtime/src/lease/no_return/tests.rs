//! A point of no return whose requests are late.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::sleep;

use crate::manager::{LockManager, ManagerInner};
use crate::node::{
    Action, Deadline, ForceReleaseRequest, Holder, KeyState, MemoryNode, Node, Ownership, Pending,
    ReplyTo, Request, VotingState, WaiterId, Watched,
};
use crate::quorum::{Fences, Quorum};
use crate::runtime::Runtime;
use crate::util::mutex::Locked;
use crate::{Lease, LockError, OnLost};

const TTL: Duration = Duration::from_secs(1);

/// A connection that holds back some requests.
struct Connection {
    node: Arc<MemoryNode>,
    is_late: fn(&Action) -> bool,
    late: Mutex<Vec<(Arc<Request>, ReplyTo)>>,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.node.fmt(f)
    }
}

impl Node for Connection {
    fn name(&self) -> &Arc<str> {
        self.node.name()
    }

    fn send(&self, request: &Arc<Request>, reply: ReplyTo) {
        if !(self.is_late)(&request.action) {
            return self.node.send(request, reply);
        }
        // The request has left, so a later decision does not stop it.
        let owner = Ownership::new(Arc::clone(&request.owner.key), request.owner.token.clone());
        let request = Request::new(&owner, request.action.clone(), request.deadline);
        self.late.locked().push((request, reply));
    }

    fn watch(self: Arc<Self>, _: Arc<str>, _: WaiterId, _: Deadline) -> Pending<Watched> {
        unreachable!("no call waits")
    }

    fn ping(self: Arc<Self>, deadline: Deadline) -> Pending<()> {
        Arc::clone(&self.node).ping(deadline)
    }

    fn voting_state(self: Arc<Self>, deadline: Deadline) -> Pending<VotingState> {
        Arc::clone(&self.node).voting_state(deadline)
    }

    fn grant_vote(self: Arc<Self>, _: Arc<str>, _: Deadline) -> Pending<()> {
        unreachable!("each node has a vote")
    }

    fn inspect(self: Arc<Self>, key: Arc<str>, deadline: Deadline) -> Pending<KeyState> {
        Arc::clone(&self.node).inspect(key, deadline)
    }

    fn force_release(self: Arc<Self>, _: Arc<ForceReleaseRequest>) -> Pending<Option<Holder>> {
        unreachable!("there is no operator")
    }
}

/// Runs a body that only passes its point of no return.
async fn pass(connections: [Arc<Connection>; 3]) -> Result<(), LockError> {
    let nodes = connections.map(|node| -> Arc<dyn Node> { node }).into();
    let quorum = Quorum::new(nodes, 10 * TTL, "", Fences::default(), Runtime::of_caller());
    let inner = Arc::new(ManagerInner::new(quorum, TTL));
    let request = LockManager { inner }.lock("k").ttl(TTL).extend(false);
    let request = request.on_lost(OnLost::Continue).remember(3600 * TTL);
    let body = |lease: Arc<Lease>| async move { lease.point_of_no_return().await };
    request.run(body).await?.map(drop)
}

#[tokio::test(start_paused = true)]
async fn a_body_whose_lease_ends_before_the_answers_does_not_pass() {
    let nodes: [_; 3] = std::array::from_fn(|_| Arc::new(MemoryNode::new()));
    let to = |node: usize, is_late| {
        Arc::new(Connection {
            node: Arc::clone(&nodes[node]),
            is_late,
            late: Mutex::default(),
        })
    };
    let is_mark = |action: &Action| matches!(action, Action::Mark { .. });
    let is_release = |action: &Action| matches!(action, Action::Release { .. });

    let stalled = to(0, |action| !matches!(action, Action::Release { .. }));
    let first = [Arc::clone(&stalled), to(1, is_mark), to(2, |_| false)];
    let first = tokio::spawn(pass(first));
    sleep(2 * TTL).await;
    // Node 0 gets the mark and its deletion, but not the result.
    let second = [to(0, is_release), to(1, |_| false), to(2, is_mark)];
    pass(second).await.expect("the second body passes");
    sleep(2 * TTL).await;
    let late = std::mem::take(&mut *stalled.late.locked());
    for (request, reply) in late {
        stalled.node.send(&request, reply);
    }
    let first = first.await.unwrap();
    assert!(matches!(first, Err(LockError::Lost { .. })), "{first:?}");
}

//! Tests the point of no return with delayed requests and broken connections.

use std::assert_matches;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::sleep;

use crate::context::Context;
use crate::manager::{LockManager, ManagerInner};
use crate::node::{
    Action, Deadline, ForceReleaseRequest, Holder, KeyState, MemoryNode, Node, NodeCommand,
    NodeError, Ownership, Pending, ReplyTo, VotingState, WaiterId, Watched,
};
use crate::quorum::{Fences, Quorum};
use crate::runtime::Runtime;
use crate::util::mutex::Locked;
use crate::{Lease, LockError, OnLost};

const TTL: Duration = Duration::from_secs(1);

/// A connection to an in-memory node that can delay selected requests or break.
struct Connection {
    node: Arc<MemoryNode>,
    is_late: fn(&Action) -> bool,
    late: Mutex<Vec<(Arc<NodeCommand>, ReplyTo)>>,
    /// If set, the node stores the next in-doubt marker, but the connection breaks before the response arrives.
    breaks_after_mark: AtomicBool,
    is_broken: AtomicBool,
    /// The number of marker deletions that failed because the connection was broken.
    failed_deletions: AtomicUsize,
}

impl Connection {
    fn new(node: Arc<MemoryNode>, is_late: fn(&Action) -> bool) -> Arc<Self> {
        Arc::new(Self {
            node,
            is_late,
            late: Mutex::default(),
            breaks_after_mark: AtomicBool::new(false),
            is_broken: AtomicBool::new(false),
            failed_deletions: AtomicUsize::new(0),
        })
    }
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

    fn send(&self, request: &Arc<NodeCommand>, reply: ReplyTo) {
        if matches!(request.action, Action::Mark { .. })
            && self.breaks_after_mark.swap(false, SeqCst)
        {
            self.node.send(request, ReplyTo::future(reply.node()).0);
            self.is_broken.store(true, SeqCst);
        }
        if self.is_broken.load(SeqCst) {
            let is_deletion = matches!(request.action, Action::Unmark(_));
            self.failed_deletions.fetch_add(is_deletion.into(), SeqCst);
            return reply.send(Err(NodeError::unusable("the link is broken")));
        }
        if !(self.is_late)(&request.action) {
            return self.node.send(request, reply);
        }
        // The request counts as already sent, so copy its owner to keep the caller from cancelling it later.
        let owner = Ownership::new(Arc::clone(&request.owner.key), request.owner.token.clone());
        let request = NodeCommand::new(&owner, request.action.clone(), request.deadline);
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

fn manager(connections: [Arc<Connection>; 3]) -> LockManager {
    let nodes = connections.map(|node| -> Arc<dyn Node> { node }).into();
    let quorum = Quorum::new(
        nodes,
        10 * TTL,
        Fences::default(),
        Context::new("", TTL, Runtime::of_caller()),
    );
    let inner = Arc::new(ManagerInner::new(quorum));
    LockManager { inner }
}

async fn pass(connections: [Arc<Connection>; 3]) -> Result<(), LockError> {
    pass_with(&manager(connections), "k").await
}

/// Runs a body that only passes its point of no return.
async fn pass_with(locks: &LockManager, key: &str) -> Result<(), LockError> {
    let request = locks.lock(key).ttl(TTL).extend(false);
    let request = request.on_lost(OnLost::Continue).remember(3600 * TTL);
    let body = |lease: Arc<Lease>| async move { lease.point_of_no_return().await };
    request.run(body).await?.map(drop)
}

#[tokio::test(start_paused = true)]
async fn a_body_whose_lease_ends_before_the_answers_does_not_pass() {
    let nodes: [_; 3] = std::array::from_fn(|_| Arc::new(MemoryNode::new()));
    let to = |node: usize, is_late| Connection::new(Arc::clone(&nodes[node]), is_late);
    let is_mark = |action: &Action| matches!(action, Action::Mark { .. });
    let is_release = |action: &Action| matches!(action, Action::Release { .. });

    let stalled = to(0, |action| !matches!(action, Action::Release { .. }));
    let first = [Arc::clone(&stalled), to(1, is_mark), to(2, |_| false)];
    let first = tokio::spawn(pass(first));
    sleep(2 * TTL).await;
    // Node 0 receives the marker and its deletion, but not the result.
    let second = [to(0, is_release), to(1, |_| false), to(2, is_mark)];
    pass(second).await.expect("the second body passes");
    sleep(2 * TTL).await;
    let late = std::mem::take(&mut *stalled.late.locked());
    for (request, reply) in late {
        stalled.node.send(&request, reply);
    }
    let first = first.await.unwrap();
    assert_matches!(first, Err(LockError::Lost { .. }));
}

fn links() -> [Arc<Connection>; 3] {
    std::array::from_fn(|_| Connection::new(Arc::new(MemoryNode::new()), |_| false))
}

fn heal(links: &[Arc<Connection>]) {
    for link in links {
        link.is_broken.store(false, SeqCst);
    }
}

/// Leaves an unconfirmed marker for `key`, by breaking two of the three connections just after their nodes store it.
async fn leave_mark(locks: &LockManager, links: &[Arc<Connection>; 3], key: &str) {
    heal(links);
    for link in &links[1..] {
        link.breaks_after_mark.store(true, SeqCst);
    }
    let passed = pass_with(locks, key).await;
    assert!(passed.is_err_and(|error| error.is_outage()));
}

#[tokio::test(start_paused = true)]
async fn a_retry_passes_as_soon_as_the_links_are_back() {
    let links = links();
    let locks = manager(links.clone());
    for (key, outage) in [("short", TTL), ("long", 3000 * TTL)] {
        leave_mark(&locks, &links, key).await;
        sleep(outage).await;
        heal(&links);
        pass_with(&locks, key).await.expect("there is no doubt");
    }
}

#[tokio::test(start_paused = true)]
async fn many_marks_cost_little_in_an_outage_and_are_gone_after_it() {
    let links = links();
    let locks = manager(links.clone());
    let keys: Vec<_> = (0..300).map(|key| format!("k{key}")).collect();
    for key in &keys {
        leave_mark(&locks, &links, key).await;
    }
    sleep(2 * TTL).await;
    links[1].failed_deletions.store(0, SeqCst);
    sleep(100 * TTL).await;
    let sent = links[1].failed_deletions.load(SeqCst);
    assert!(sent < 1000, "{sent} requests in 100 s");
    heal(&links);
    sleep(TTL).await;
    let other = manager(links);
    for key in &keys {
        pass_with(&other, key).await.expect("there is no doubt");
    }
}

#[tokio::test(start_paused = true)]
async fn a_mark_is_given_up_when_it_has_expired() {
    let links = links();
    let locks = manager(links.clone());
    leave_mark(&locks, &links, "k").await;
    sleep(3601 * TTL).await;
    links[1].failed_deletions.store(0, SeqCst);
    sleep(100 * TTL).await;
    assert_eq!(links[1].failed_deletions.load(SeqCst), 0);
}

#[tokio::test(start_paused = true)]
async fn a_mark_delays_a_shutdown_and_keeps_a_dropped_manager_for_one_ttl() {
    for shuts_down in [false, true] {
        let links = links();
        let locks = manager(links.clone());
        leave_mark(&locks, &links, "k").await;
        let over = tokio::time::Instant::now() + 2 * TTL;
        if shuts_down {
            locks.shutdown(3600 * TTL).await;
            assert!(tokio::time::Instant::now() < over);
        }
        let quorum = Arc::downgrade(&locks.inner.quorum);
        drop(locks);
        tokio::time::sleep_until(over).await;
        assert_eq!(quorum.strong_count(), 0);
    }
}

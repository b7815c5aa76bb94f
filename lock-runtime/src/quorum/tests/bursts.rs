//! Tests thousands of locks on nodes with limited throughput. The clock is paused, so the machine's speed is irrelevant.

use std::assert_matches;
use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::*;
use crate::context::Context;
use crate::manager::ManagerInner;
use crate::node::NodeError;
use crate::quorum::capacity::MAX_LOCKS;
use crate::{Lease, LockError, LockManager};

const NODE_TIMEOUT: Duration = Duration::from_millis(40);

/// A throttled node's requests per millisecond, which allows 200 requests within [`NODE_TIMEOUT`].
const SPEED: usize = 5;

const UNTHROTTLED: usize = usize::MAX;

const DOWN: usize = 0;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct SlowNode {
    name: Arc<str>,
    speed: AtomicUsize,
    queue: mpsc::UnboundedSender<(Arc<NodeCommand>, ReplyTo)>,
    locks: Mutex<HashMap<Arc<str>, LockOwner>>,
    timeouts: AtomicUsize,
}

impl SlowNode {
    fn start(number: usize) -> Arc<Self> {
        let (queue, mut requests) = mpsc::unbounded_channel();
        let node = Arc::new(Self {
            name: number.to_string().into(),
            speed: UNTHROTTLED.into(),
            queue,
            locks: Mutex::default(),
            timeouts: 0.into(),
        });
        let server = Arc::clone(&node);
        tokio::spawn(async move {
            let mut batch = Vec::new();
            while requests.recv_many(&mut batch, SPEED).await > 0 {
                for (request, reply) in batch.drain(..) {
                    server.execute(&request, reply);
                }
                sleep(Duration::from_millis(1)).await;
            }
        });
        node
    }

    fn execute(&self, request: &NodeCommand, reply: ReplyTo) {
        let key = &request.owner.key;
        let token = &request.owner.token;
        let mut locks = self.locks.lock().unwrap();
        let owner = locks
            .entry(Arc::clone(key))
            .or_insert_with(|| token.owner());
        let answer = match request.action {
            Action::Release { .. } if token.is(&owner.0) => {
                locks.remove(key);
                Answer::Released { others_wait: false }
            }
            Action::Release { .. } => Answer::NotOurs,
            _ => Answer::found(&owner.0, token),
        };
        drop(locks);
        if Instant::now() > request.deadline.at() {
            self.timeouts.fetch_add(1, Ordering::Relaxed);
            return reply.send(Err(request.deadline.missed()));
        }
        reply.send(Ok(answer));
    }

    fn set_speed(&self, speed: usize) {
        self.speed.store(speed, Ordering::Relaxed);
    }

    fn keys(&self) -> usize {
        self.locks.lock().unwrap().len()
    }
}

impl Node for SlowNode {
    fn name(&self) -> &Arc<str> {
        &self.name
    }

    fn send(&self, request: &Arc<NodeCommand>, reply: ReplyTo) {
        if let Err(error) = request.begin_send(reply.node()) {
            return reply.send(Err(error));
        }
        match self.speed.load(Ordering::Relaxed) {
            DOWN => reply.send(Err(NodeError::unusable("it is down"))),
            UNTHROTTLED => self.execute(request, reply),
            _ => drop(self.queue.send((Arc::clone(request), reply))),
        }
    }

    not_used!();
}

fn manager<const N: usize>() -> ([Arc<SlowNode>; N], LockManager) {
    let nodes = std::array::from_fn(SlowNode::start);
    let dynamic = nodes
        .iter()
        .map(|node| -> Arc<dyn Node> { Arc::clone(node) as _ });
    let quorum = Quorum::new(
        dynamic.collect(),
        NODE_TIMEOUT,
        Fences::default(),
        Context::new("", TTL, Runtime::of_caller()),
    );
    let inner = Arc::new(ManagerInner::new(quorum));
    (nodes, LockManager { inner })
}

async fn hold(locks: &LockManager, count: usize, ttl: Duration) -> Vec<Lease> {
    let mut leases = Vec::new();
    for number in 0..count {
        let request = locks.lock(format!("k{number}")).ttl(ttl);
        leases.push(request.acquire().await.expect("free"));
    }
    leases
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_renewals_causes_no_timeout_and_spares_a_short_lease() {
    let ([node], locks) = manager();
    let _leases = hold(&locks, 3_000, 3 * SECOND).await;
    let short = locks.lock("short").ttl(SECOND / 5).acquire().await;
    node.set_speed(SPEED);
    sleep(4 * SECOND).await;
    assert!(!short.expect("free").is_lost());
    assert_eq!(locks.stats().lost, 0);
    assert_eq!(node.timeouts.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn one_lease_with_very_many_locks_is_renewed() {
    let ([node], locks) = manager();
    let request = locks.lock_all((0..1_000).map(|number| format!("k{number}")));
    let lease = request.ttl(3 * SECOND).acquire().await.expect("free");
    node.set_speed(SPEED);
    sleep(4 * SECOND).await;
    assert!(!lease.is_lost());
}

#[tokio::test(start_paused = true)]
async fn a_lease_with_very_many_locks_ends_with_the_one_that_was_renewed_first() {
    let ([node], locks) = manager();
    let request = locks.lock_all((0..1_000).map(|number| format!("k{number}")));
    let ttl = 3 * SECOND;
    let lease = request.ttl(ttl).acquire().await.expect("free");
    node.set_speed(SPEED);

    let began = Instant::now();
    lease.extend().await.expect("it is held");

    assert!(began.elapsed() > NODE_TIMEOUT, "it takes several rounds");
    assert!(began.elapsed() + lease.remaining() < ttl);
}

#[tokio::test(start_paused = true)]
async fn many_locks_survive_an_outage_which_is_not_taken_for_an_overload() {
    let ([node], locks) = manager();
    let _leases = hold(&locks, 3_000, 3 * SECOND).await;
    node.set_speed(DOWN);
    sleep(2 * SECOND).await;
    let error = locks
        .lock("new")
        .ttl(TTL)
        .acquire()
        .await
        .expect_err("down");
    assert!(error.is_outage(), "{error}");
    node.set_speed(SPEED);
    sleep(2 * SECOND).await;
    assert_eq!(locks.stats().lost, 0);
}

#[tokio::test(start_paused = true)]
async fn no_new_lock_is_taken_while_renewals_are_late() {
    let ([node], locks) = manager();
    let leases = hold(&locks, 3_000, SECOND).await;
    node.set_speed(SPEED);
    sleep(2 * SECOND).await;
    let request = || locks.lock("new").ttl(TTL);
    let error = request().acquire().await.expect_err("overloaded");
    assert_matches!(error, LockError::Overloaded { .. });
    assert_eq!(locks.stats().lost, 0);
    drop(leases);
    drop(request().wait(TTL).acquire().await.expect("there is room"));
}

#[tokio::test(start_paused = true)]
async fn a_standby_stays_in_the_election_while_its_manager_is_overloaded() {
    let ([_], locks) = manager();
    let keys = vec![LockKey::from("waiting"); MAX_LOCKS];
    let waiting = locks
        .inner
        .quorum
        .reserve_capacity(&keys)
        .expect("there is room");

    let leader = tokio::spawn(locks.lead("leader").ttl(TTL).run(|_| async { 7 }));
    sleep(SECOND).await;
    assert!(!leader.is_finished());

    drop(waiting);
    assert_eq!(leader.await.expect("no panic").expect("it leads"), 7);
}

#[tokio::test(start_paused = true)]
async fn a_call_beyond_the_limit_is_refused_at_once() {
    let ([_], locks) = manager();
    let keys = vec![LockKey::from("waiting"); MAX_LOCKS - 2];
    let _waiting = locks
        .inner
        .quorum
        .reserve_capacity(&keys)
        .expect("there is room");
    let mut leases = hold(&locks, 2, SECOND).await;
    let request = || locks.lock("new").ttl(TTL).wait_forever().acquire();
    let error = request().await.expect_err("too many");
    assert!(
        error.to_string().contains("at most 500000 locks"),
        "{error}"
    );
    sleep(2 * SECOND).await;
    assert_eq!(locks.stats().lost, 0);
    leases.pop();
    drop(request().await.expect("there is room again"));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_while_a_node_works_through_its_releases() {
    let ([node], locks) = manager();
    let _leases = hold(&locks, 8_000, TTL).await;
    node.set_speed(SPEED);
    let report = locks.shutdown(Duration::ZERO).await;
    assert_eq!((report.left, node.keys()), (0, 0));
    assert_eq!(node.timeouts.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn a_request_does_not_overtake_the_waiting_release_of_its_key() {
    let ([node], locks) = manager();
    let leases = hold(&locks, 2_000, TTL).await;
    node.set_speed(SPEED);
    drop(leases);
    for key in ["k1999", "k1998", "k1997"] {
        drop(locks.lock(key).ttl(TTL).acquire().await.expect("released"));
    }
    assert!(node.keys() > 1_000, "the calls waited for other releases");
}

#[tokio::test(start_paused = true)]
async fn each_node_gets_its_releases_at_its_own_speed() {
    let ([fast, slow, down], locks) = manager();
    let leases = hold(&locks, 2_000, TTL).await;
    slow.set_speed(SPEED);
    down.set_speed(DOWN);
    drop(leases);
    assert_eq!(fast.keys(), 0);
    assert_eq!(locks.shutdown(Duration::ZERO).await.left, 2_000);
    assert_eq!((slow.keys(), down.keys()), (0, 2_000));
    down.set_speed(SPEED);
    assert_eq!(locks.shutdown(Duration::ZERO).await.left, 0);
    assert_eq!((down.keys(), locks.stats().releases_abandoned), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_release_that_was_given_up_is_left_until_its_lock_expires() {
    let ([node], locks) = manager();
    locks.inner.quorum.retries.leave_room_for(3);
    let _leases = hold(&locks, 10, TTL).await;
    node.set_speed(DOWN);
    assert_eq!(locks.shutdown(Duration::ZERO).await.left, 10);
    node.set_speed(SPEED);
    assert_eq!(
        (locks.shutdown(Duration::ZERO).await.left, node.keys()),
        (7, 7)
    );
    sleep(TTL).await;
    assert_eq!(locks.shutdown(Duration::ZERO).await.left, 0);
}

#[tokio::test(start_paused = true)]
async fn a_release_beyond_a_full_backlog_fails_at_once_and_is_retried() {
    let ([node], locks) = manager();
    let mut leases = hold(&locks, 2_000, TTL).await;
    let last = leases.pop().expect("a lease");
    locks.inner.quorum.backlogs.leave_room_for(10);
    node.set_speed(SPEED);
    drop(leases);

    let error = last.release().await.expect_err("the backlog is full");
    assert!(error.to_string().contains("too many requests"), "{error}");
    sleep(TTL / 2).await;
    assert_eq!(node.keys(), 0);
}

#[tokio::test(start_paused = true)]
async fn one_grant_of_two_is_an_outage() {
    let ([_, down], locks) = manager();
    down.set_speed(DOWN);
    let error = locks.lock("k").ttl(TTL).acquire().await.expect_err("down");
    assert_matches!(error, LockError::NoQuorum { .. });
}

/// The lock of a transaction with `redis = optional`.
fn optional(locks: &LockManager) -> crate::LockRequest {
    let mut request = locks.lock("k").ttl(TTL).redis_is_optional();
    request.options.storage = crate::options::Storage::Transaction;
    request
}

#[tokio::test(start_paused = true)]
async fn a_transaction_continues_without_redis_while_renewals_are_late() {
    let ([node], locks) = manager();
    locks.inner.quorum.capacity.set_renewals_are_late(true);
    let _lease = optional(&locks).acquire().await.expect("it has its rows");
    assert_eq!(node.keys(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_behind_a_call_that_waits_for_redis_is_busy() {
    let ([node], locks) = manager();
    node.set_speed(DOWN);
    tokio::spawn(locks.lock("k").ttl(TTL).wait_forever().acquire());
    sleep(SECOND).await;

    let error = optional(&locks).acquire().await.expect_err("it is queued");
    assert!(error.is_busy(), "{error}");
}

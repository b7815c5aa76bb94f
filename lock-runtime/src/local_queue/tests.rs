//! Tests the local queue without nodes: the order of turns, the errors of overdue callers, and cleanup.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::LazyLock;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::advance;

use super::{HandoverNeeds, LocalQueue, NextTurn, QueuePosition, Turn, Until};
use crate::context::Origin;
use crate::error::LockError;
use crate::key::LockKey;
use crate::node::{Lookup, ResultLookup, StoredResult, StoredValue};
use crate::quorum::expiry::Expiry;
use crate::quorum::{Grant, NotAcquired, Tenure};
use crate::telemetry::{CallLosses, Meters};
use crate::util::time;

const NEEDS: HandoverNeeds = HandoverNeeds {
    redis_is_optional: false,
    has_priority: false,
    ttl: Duration::from_secs(8),
    fenced: false,
    alone: true,
    lookup: None,
    reads_without_lock: false,
    origin: Origin::New,
};

const GRACE: Duration = Duration::from_mins(10);

type Waiting = Pin<Box<dyn Future<Output = Result<NextTurn, NotAcquired>>>>;

/// A queue and one of its keys.
struct Fixture {
    queue: Arc<LocalQueue>,
    key: LockKey,
}

impl Fixture {
    fn new() -> Self {
        Self {
            queue: Arc::new(LocalQueue::new(GRACE)),
            key: "k".into(),
        }
    }

    fn join(&self, until: Until) -> Result<Turn, Result<QueuePosition, LockError>> {
        let now = time::now().into_std();
        self.queue.join(&self.key, NEEDS, None, until, now)
    }

    fn turn(&self) -> Turn {
        self.join(Until::Forever).expect("the queue is empty")
    }

    fn position(&self, until: Until) -> QueuePosition {
        let position = self.join(until).expect_err("another caller has the turn");
        position.expect("the caller waits")
    }

    /// Queues a caller that waits for up to `millis` milliseconds.
    fn waiting(&self, millis: u64) -> Waiting {
        let until = Until::Deadline(time::now().into_std() + Duration::from_millis(millis));
        Box::pin(self.position(until).wait(until))
    }

    fn is_empty(&self) -> bool {
        self.queue.keys().queues.is_empty()
    }
}

fn record_lease(turn: &Turn, left: Duration) {
    static METERS: LazyLock<Meters> = LazyLock::new(Meters::new);
    let now = time::now().into_std();
    let losses = CallLosses::new("", &METERS.of(""));
    let lease = Arc::new(Tenure::new(Expiry::new(now, now + left, None), losses));
    turn.record_lease(&lease, now);
}

fn busy(left: Duration) -> LockError {
    LockError::busy(&"k".into(), left, Vec::new())
}

fn poll<T>(future: &mut (impl Future<Output = T> + Unpin)) -> Option<T> {
    future.now_or_never()
}

fn turn_of(position: &mut QueuePosition) -> Turn {
    let turn = poll(position).expect("its turn").expect("a turn");
    turn.turn
}

#[track_caller]
fn error_of(result: Result<NextTurn, NotAcquired>) -> LockError {
    result.expect_err("an error").into_error(&"k".into())
}

#[track_caller]
fn assert_busy(result: Option<Result<NextTurn, NotAcquired>>, left: Duration) {
    let error = error_of(result.expect("an answer"));
    assert_eq!(error.retry_after(), Some(left), "{error}");
}

#[test]
fn callers_are_served_in_order_and_nothing_is_left() {
    let fixture = Fixture::new();
    let mut turn = fixture.turn();
    let mut positions: Vec<_> = (0..100).map(|_| fixture.position(Until::Forever)).collect();
    for index in 0..positions.len() {
        assert!(
            positions[index..]
                .iter_mut()
                .all(|position| poll(position).is_none())
        );
        drop(turn);
        turn = turn_of(&mut positions[index]);
    }
    drop(turn);
    assert!(fixture.is_empty());
}

#[test]
fn keys_do_not_wait_for_each_other() {
    let fixture = Fixture::new();
    let _turn = fixture.turn();
    let now = time::now().into_std();
    let other = fixture
        .queue
        .join(&"other".into(), NEEDS, None, Until::Forever, now);
    assert!(other.is_ok(), "{other:?}");
}

#[test]
fn a_caller_that_leaves_is_removed_at_once() {
    let fixture = Fixture::new();
    let turn = fixture.turn();
    let mut positions: Vec<_> = (0..1_000)
        .map(|_| fixture.position(Until::Forever))
        .collect();
    let mut last = positions.swap_remove(500);
    drop(positions);
    assert_eq!(fixture.queue.keys().queues[&fixture.key].waiters.len(), 1);
    drop(turn);
    drop(turn_of(&mut last));
    assert!(fixture.is_empty());
}

#[test]
fn an_unused_permit_goes_to_the_next_caller() {
    let fixture = Fixture::new();
    let turn = fixture.turn();
    let called_and_gone = fixture.position(Until::Forever);
    let mut next = fixture.position(Until::Forever);
    drop(turn);
    assert!(poll(&mut next).is_none());
    drop(called_and_gone);
    drop(turn_of(&mut next));
    assert!(fixture.is_empty());
}

/// The callers leave while the turn is passed on by another thread.
#[test]
fn a_permit_for_a_caller_that_is_leaving_goes_to_the_next_one() {
    for _ in 0..2_000 {
        let fixture = Fixture::new();
        let turn = fixture.turn();
        let leaving: Vec<_> = (0..20).map(|_| fixture.position(Until::Forever)).collect();
        let mut last = fixture.position(Until::Forever);
        let start = std::sync::Barrier::new(2);
        std::thread::scope(|threads| {
            threads.spawn(|| {
                start.wait();
                drop(turn);
            });
            start.wait();
            drop(leaving);
        });
        drop(turn_of(&mut last));
        assert!(fixture.is_empty());
    }
}

#[test]
fn a_failed_attempt_answers_callers_without_time() {
    let fixture = Fixture::new();
    let turn = fixture.turn();
    let mut hasty = fixture.position(Until::FirstAttempt);
    let mut patient = fixture.position(Until::Forever);
    assert!(poll(&mut hasty).is_none() && turn.has_overdue_caller());
    let left = Duration::from_secs(7);
    turn.record_failure(&busy(left));
    assert_busy(poll(&mut hasty), left);
    assert!(poll(&mut patient).is_none() && !turn.has_overdue_caller());
    // The next one gets the same error without waiting.
    let refused = fixture.join(Until::FirstAttempt).expect_err("busy");
    assert!(refused.is_err_and(|error| error.is_busy()));
    drop(turn);
    drop(turn_of(&mut patient));
    assert!(fixture.is_empty());
}

#[test]
fn a_lease_in_this_process_answers_callers_without_time() {
    let fixture = Fixture::new();
    let turn = fixture.turn();
    let mut hasty = fixture.position(Until::FirstAttempt);
    let mut patient = fixture.position(Until::Forever);
    let left = Duration::from_secs(5);
    record_lease(&turn, left);
    assert_busy(poll(&mut hasty), left);
    assert!(poll(&mut patient).is_none());
    let refused = fixture.join(Until::FirstAttempt).expect_err("busy");
    assert!(refused.is_err_and(|error| error.is_busy()));
}

/// An outage error is stale once a caller has acquired the lock.
#[tokio::test(start_paused = true)]
async fn an_error_from_before_the_last_lease_is_not_used() {
    let fixture = Fixture::new();
    let turn = fixture.turn();
    let outage = LockError::no_quorum(&fixture.key, "an outage", Vec::new());
    turn.record_failure(&outage);
    record_lease(&turn, Duration::ZERO);
    let mut waiting = fixture.waiting(10);
    advance(Duration::from_millis(20)).await;
    assert!(poll(&mut waiting).is_none(), "it waits for a new attempt");
    let left = Duration::from_secs(2);
    turn.record_failure(&busy(left));
    assert_busy(poll(&mut waiting), left);
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_to_the_millisecond() {
    let fixture = Fixture::new();
    let turn = fixture.turn();
    record_lease(&turn, Duration::from_mins(1));
    for millis in [700, 20, 3_500, 1] {
        let began = time::now();
        let error = error_of(fixture.waiting(millis).await);
        assert!(error.is_busy(), "{error}");
        let took = time::now() - began;
        let wanted = Duration::from_millis(millis);
        let latest = wanted + Duration::from_millis(1);
        assert!((wanted..=latest).contains(&took), "{took:?}");
    }
    drop(turn);
    assert!(fixture.is_empty());
}

/// The caller with the turn may be a future that is never polled again.
#[tokio::test(start_paused = true)]
async fn a_wait_for_an_error_has_an_end() {
    let fixture = Fixture::new();
    let _turn = fixture.turn();
    let began = time::now();
    let at_once = fixture
        .position(Until::FirstAttempt)
        .wait(Until::FirstAttempt);
    let (at_once, later) = tokio::join!(at_once, fixture.waiting(5_000));
    assert!(error_of(at_once).is_busy());
    assert!(error_of(later).is_busy());
    let took = time::now() - began;
    let wanted = GRACE + Duration::from_secs(5);
    let latest = wanted + Duration::from_secs(1);
    assert!((wanted..latest).contains(&took), "{took:?}");
}

#[test]
fn a_closed_queue_refuses_all_callers() {
    let fixture = Fixture::new();
    let turn = fixture.turn();
    let mut positions = [
        fixture.position(Until::Forever),
        fixture.position(Until::FirstAttempt),
    ];
    fixture.queue.close(Origin::New);
    let is_refused = |error: &LockError| matches!(error, LockError::ShuttingDown { .. });
    for position in &mut positions {
        let error = error_of(poll(position).expect("an answer"));
        assert!(is_refused(&error), "{error}");
    }
    let refused = fixture.join(Until::Forever).expect_err("refused");
    assert!(refused.is_err_and(|error| is_refused(&error)));
    drop(turn);
    assert!(fixture.is_empty());
}

/// If each operation scanned all waiters, this test would take hours.
#[tokio::test]
async fn a_step_does_not_look_at_all_waiters() {
    let fixture = Fixture::new();
    let mut turn = fixture.turn();
    let positions: Vec<_> = (0..200_000)
        .map(|_| fixture.position(Until::Forever))
        .collect();
    let result = StoredResult::read(b"1 00000000000000000001 v - 1", GRACE).expect("a result");
    for position in positions {
        assert!(!turn.has_overdue_caller());
        turn.record_done(
            Some(Lookup::Result(ResultLookup::IgnoreResult)),
            &StoredValue::Result(result.clone()),
        );
        record_lease(&turn, GRACE);
        drop(turn);
        turn = position.await.expect("its turn").turn;
    }
    drop(turn);
    assert!(fixture.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_handed_to_a_leaving_caller_goes_to_the_next_one() {
    let (fixture, locks) = (Fixture::new(), crate::LockManager::in_memory());
    let grant = Grant::without_nodes(&locks.inner.quorum, &fixture.key, GRACE);
    let turn = fixture.turn();
    let mut leaving = fixture.position(Until::Forever);
    let next = fixture.position(Until::Forever);
    leaving.turn.close();

    let kept = turn.hand_over(grant.expect("an owner"), |_, _| true);
    assert!(kept.is_none());
    let next = next.now_or_never().expect("it has the turn");
    assert!(next.expect("no error").grant.is_some());
}

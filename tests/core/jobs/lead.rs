//! `lead`: one replica runs the task, and the others stand by.

use super::TTL;
use super::support::*;
use lock_runtime::{LockError, LockManager};
use lock_tests::{DEADLINE, Fleet};
use std::assert_matches;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::{sleep, timeout};
use tokio::{spawn, task::JoinHandle};

/// It sends the fencing token of each term.
fn candidate(
    locks: &LockManager,
    terms: UnboundedSender<u64>,
) -> JoinHandle<Result<(), LockError>> {
    spawn(locks.lead("indexer").ttl(TTL * 2).run(move |term| {
        terms.send(term.fence()).expect("the test runs");
        std::future::pending()
    }))
}

#[tokio::test]
async fn a_shutdown_hands_over_before_the_ttl_and_the_grace_time() {
    let fleet = Fleet::start(3);
    let (one, other) = (fleet.patient_manager().await, fleet.patient_manager().await);
    let (sender, mut terms) = unbounded_channel();
    let leader = candidate(&one, sender.clone());
    let first = terms.recv().await;
    candidate(&other, sender);
    lock_tests::eventually(DEADLINE, "the other one stands by", || {
        other.stats().busy > 0
    })
    .await;
    assert!(terms.is_empty());
    assert_eq!(
        timeout(DEADLINE, one.shutdown(HOUR))
            .await
            .expect("in time")
            .stopped,
        0
    );
    assert_matches!(leader.await, Ok(Err(LockError::ShuttingDown { .. })));
    assert!(timeout(DEADLINE, terms.recv()).await.expect("in time") > first);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_loses_its_lock_waits_again() {
    let (locks, (sender, mut terms)) = (pod(), unbounded_channel());
    candidate(&locks, sender);
    let first = terms.recv().await;
    assert!(
        locks
            .force_release("indexer")
            .await
            .expect("a key")
            .is_complete()
    );
    assert!(timeout(HOUR, terms.recv()).await.expect("a second term") > first);
}

#[tokio::test(start_paused = true)]
async fn a_graceful_task_ends_by_itself() {
    let locks = pod();
    let leader = spawn(
        locks
            .lead("indexer")
            .ttl(TTL)
            .graceful()
            .run(|term| async move {
                term.shutting_down().await;
                sleep(SECOND).await;
                term.lease().is_lost()
            }),
    );
    sleep(MINUTE).await;
    assert_eq!(locks.shutdown(MINUTE).await.stopped, 0);
    assert_matches!(leader.await, Ok(Ok(false)));
}

#[tokio::test(start_paused = true)]
async fn it_waits_through_an_outage_and_returns_a_mistake() {
    let leader = LockManager::unavailable().lead("indexer");
    assert!(
        timeout(MINUTE, leader.clone().ttl(TTL).run(|_| work()))
            .await
            .is_err()
    );
    assert_matches!(
        leader.ttl(Duration::ZERO).run(|_| work()).await,
        Err(LockError::InvalidTtl { .. })
    );
    assert_eq!(begun(), [] as [String; 0]);
}

/// `LockStarved` fires for calls that wait.
#[tokio::test(start_paused = true)]
async fn a_standby_does_not_count_as_waiting() {
    lock_tests::require_own_process();
    let metrics = metrics_exporter_prometheus::PrometheusBuilder::new()
        .install_recorder()
        .expect("the first one");
    let (sender, terms) = unbounded_channel();
    start(|locks| candidate(locks, sender.clone()));
    sleep(MINUTE).await;
    assert_eq!(terms.len(), 1);
    assert!(metrics.render().contains("lock_waiters{name=\"leader\"} 0"));
}

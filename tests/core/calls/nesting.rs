//! Nested calls: if a task requests a lock that it already holds, it gets an error at once. Otherwise it would wait for
//! itself.

use lock_runtime::{LockError, LockManager, distributed_lock};
use std::assert_matches;
use std::time::Duration;
use tokio::time::Instant;

const TTL: Duration = Duration::from_secs(10);

#[distributed_lock(key = "account:{id}", ttl = "10s", wait = "60s", manager = locks)]
async fn deposit(locks: &LockManager, id: u32) -> Result<(), LockError> {
    tokio::task::yield_now().await;
    Ok(())
}

#[distributed_lock(keys = ["account:{from}", "account:{to}"], ttl = "10s", manager = locks, name = "transfer")]
async fn transfer(
    locks: &LockManager,
    from: u32,
    to: u32,
    deposit_to: u32,
) -> Result<(), LockError> {
    deposit(locks, deposit_to).await
}

fn assert_already_held(outcome: Result<(), LockError>, expected: &str) {
    match outcome {
        Err(LockError::AlreadyHeld { by, .. }) => assert!(by.contains(expected), "{by}"),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn the_same_key_is_an_error_and_another_key_can_be_nested() {
    let locks = LockManager::in_memory();
    let started = Instant::now();
    assert_already_held(transfer(&locks, 1, 2, 1).await, "transfer");
    assert_already_held(transfer(&locks, 1, 2, 2).await, "transfer");
    assert_eq!(
        started.elapsed(),
        Duration::ZERO,
        "the call has waited for itself"
    );
    transfer(&locks, 1, 2, 3).await.expect("another account");
    assert_eq!(started.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_request_with_one_key_that_is_already_held_is_an_error() {
    let locks = LockManager::in_memory();
    let inner = locks.clone();
    let request = locks.lock("b").ttl(TTL);
    let outcome = request.run(|_| async move {
        let overlapping = inner.lock_all(["a", "b", "c"]).ttl(TTL).wait_forever();
        overlapping.acquire().await.map(drop)
    });
    let outcome = outcome.await.expect("free");
    assert_matches!(outcome, Err(LockError::AlreadyHeld { ref key, .. }) if key.as_str() == "b");
}

/// Neither call runs inside the other, so the second one can wait for the first.
#[tokio::test(start_paused = true)]
async fn joined_calls_with_the_same_key_run_one_after_the_other() {
    let locks = LockManager::in_memory();
    let (one, other) = tokio::join!(deposit(&locks, 1), deposit(&locks, 1));
    one.expect("free in the end");
    other.expect("free in the end");
}

#[tokio::test(start_paused = true)]
async fn a_spawned_task_waits_for_the_body_that_spawned_it() {
    let locks = LockManager::in_memory();
    let inner = locks.clone();
    let request = locks.lock("account:1").ttl(TTL);
    let spawned = request.run(|_| async move {
        let spawned = tokio::spawn(async move { deposit(&inner, 1).await });
        tokio::time::sleep(TTL / 2).await;
        assert!(!spawned.is_finished(), "two holders");
        (spawned,)
    });
    let (spawned,) = spawned.await.expect("free");
    spawned
        .await
        .expect("no panic")
        .expect("free after the end of the body");
}

/// The managers have different nodes, so these are two locks.
#[tokio::test(start_paused = true)]
async fn the_same_key_of_another_manager_can_be_nested() {
    let (locks, others) = (LockManager::in_memory(), LockManager::in_memory());
    let request = locks.lock("account:1").ttl(TTL);
    let outcome = request
        .run(|_| async move { deposit(&others, 1).await })
        .await;
    outcome.expect("free").expect("a different lock");
}

#[tokio::test(start_paused = true)]
async fn a_task_can_acquire_a_lock_again_after_it_has_lost_it() {
    let locks = LockManager::in_memory();
    let inner = locks.clone();
    let request = locks.lock("account:1").ttl(TTL).extend(false);
    let request = request.on_lost(lock_runtime::OnLost::Continue);
    let outcome = request.run(|lease| async move {
        lease.lost().await;
        deposit(&inner, 1).await
    });
    outcome
        .await
        .expect("the body continues")
        .expect("free again");
}

//! The work for a call grows in proportion to its number of keys.

use std::assert_matches;
use std::pin::pin;

use futures_util::poll;

use crate::error::LockError;
use crate::manager::LockManager;
use crate::quorum::MAX_LOCKS;
use crate::util::steps;

fn keys(start: &str, count: usize) -> Vec<String> {
    (0..count)
        .map(|number| format!("{start}:{number:06}"))
        .collect()
}

async fn assert_linear(count_steps: impl AsyncFn(usize) -> u64) {
    let (few, many) = (count_steps(100).await, count_steps(1000).await);
    assert!(few >= 100 && many < 15 * few, "{few} and {many} steps");
}

#[tokio::test(start_paused = true)]
async fn a_call_that_queues_for_each_of_its_keys_takes_linear_steps() {
    assert_linear(async |count| {
        let (locks, keys) = (LockManager::in_memory(), keys("k", count));
        let mut holders = Vec::new();
        for key in &keys {
            holders.push(locks.lock(key).acquire().await.expect("free"));
        }

        let before = steps::total();
        let mut call = pin!(locks.lock_all(&keys).wait_forever().acquire());
        for holder in holders {
            assert!(poll!(&mut call).is_pending());
            let first = locks.lock(&keys[0]).acquire().await;
            assert!(first.expect_err("it is held or reserved").is_busy());
            holder.release().await.expect("released");
        }
        let _all = call.await.expect("all are free");
        steps::total() - before
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_call_inside_another_takes_linear_steps() {
    assert_linear(async |count| {
        let locks = LockManager::in_memory();
        let before = steps::total();
        let inner = async |_| locks.lock_all(keys("inner", count)).acquire().await;
        let outer = locks.lock_all(keys("outer", count)).run(inner);
        let _inner = outer.await.expect("free").expect("free");
        steps::total() - before
    })
    .await;
}

#[tokio::test]
async fn a_call_with_more_keys_than_a_manager_can_hold_is_invalid() {
    let call = LockManager::in_memory().lock_all(keys("k", MAX_LOCKS + 1));
    let error = call.acquire().await.expect_err("too many");
    assert_matches!(error, LockError::InvalidCall { .. });
    assert!(error.to_string().contains("at most 500000"), "{error}");
}

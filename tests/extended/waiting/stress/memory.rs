//! After a key was used, the manager keeps no memory for it.

use futures_util::{StreamExt, stream};
use lock_runtime::LockManager;
use lock_tests::allocator::{Counted, live_bytes};
use lock_tests::{DEADLINE, TestNodes, dropped_after};
use std::time::Duration;
use tokio::task::yield_now;

#[global_allocator]
static HEAP: Counted = Counted;

const TTL: Duration = Duration::from_mins(1);
const HOLD_AT_LEAST: Duration = Duration::from_millis(3);
const KEYS: usize = 100;
const CONCURRENT_KEYS: usize = 32;
const ROUNDS: usize = 9;

/// The smallest leak that is found: 16 bytes for each key. A leak grows in every round, but buffers grow only in some.
const LEAK: usize = 16 * KEYS;

/// Uses a key in all possible ways, and cancels some of the calls.
async fn use_key(locks: &LockManager, key: &str, fenced: bool) {
    let request = || locks.lock(key).ttl(TTL).fenced(fenced);
    let lease = request().wait(DEADLINE).acquire().await.expect("free");
    let busy = request().acquire().await.expect_err("held");
    assert!(busy.is_busy(), "{busy}");
    let outcome = dropped_after(1, request().wait_forever().acquire()).await;
    assert!(outcome.is_none_or(|lease| lease.is_err()));
    lease.extend().await.expect("held");
    lease.release().await.expect("released");
    for polls in 0..3 {
        dropped_after(polls, request().acquire()).await;
        let call = request().wait(DEADLINE).run(|_| yield_now());
        dropped_after(polls, call).await;
    }
    let two_keys = locks.lock_all([key, &format!("{key}, another")]).ttl(TTL);
    drop(two_keys.wait(DEADLINE).acquire().await.expect("free"));
    let held_longer = request().hold_at_least(HOLD_AT_LEAST).wait(DEADLINE);
    held_longer.run(|_| yield_now()).await.expect("free");
}

async fn assert_no_leak(site: &TestNodes, fenced: bool) {
    lock_tests::require_own_process();
    let locks = site.manager().await;
    let mut rounds = Vec::new();
    for round in 0..ROUNDS {
        let keys = stream::iter(0..KEYS).map(|number| format!("{round}:{number}"));
        keys.for_each_concurrent(CONCURRENT_KEYS, async |key| {
            use_key(&locks, &key, fenced).await;
        })
        .await;
        site.idle(&locks, 0).await;
        if let TestNodes::Servers(fleet) = site {
            fleet.assert_no_keys("[^{]*").await;
        } else {
            // Embedded nodes delete expired keys at the next request.
            tokio::time::sleep(HOLD_AT_LEAST).await;
            lock_tests::cycle(&locks, "any", TTL).await;
            site.idle(&locks, 0).await;
        }
        rounds.push(live_bytes());
    }
    println!("bytes after each round of {KEYS} keys: {rounds:?}");
    let pairs = rounds.windows(2);
    let mut growth: Vec<_> = pairs.map(|pair| pair[1].saturating_sub(pair[0])).collect();
    growth.sort_unstable();
    // In the round with the smallest growth, a buffer may have become smaller and hidden a leak.
    assert!(growth[1] < LEAK, "memory grew in every round: {rounds:?}");
}

/// This is one test, because the allocator counts the memory of the whole process.
#[tokio::test]
async fn used_keys_leave_no_memory_behind() {
    lock_tests::require_own_process();
    let before = live_bytes();
    let strings: Vec<_> = (0..KEYS).map(|number| format!("{number:032}")).collect();
    let counted = live_bytes().saturating_sub(before);
    assert!(counted > LEAK, "the allocator counted only {counted} bytes");
    drop(strings);

    assert_no_leak(&TestNodes::embedded(), false).await;
    let site = TestNodes::servers().await;
    for fenced in [false, true] {
        assert_no_leak(&site, fenced).await;
    }
}

//! A manager whose last handle is dropped still finishes its work. Then its thread ends, and its connections are
//! closed.
//!
//! This file has only one test, because it counts the threads of the whole process.

use lock_runtime::LockManager;
use lock_tests::{DEADLINE, Fleet, Mode, Proxy, eventually, ready, stays};
use std::time::Duration;

/// Long, so that no key expires during the test.
const TTL: Duration = Duration::from_mins(1);

/// The number of manager threads in this process.
fn manager_threads() -> usize {
    lock_tests::require_own_process();
    let tasks = std::fs::read_dir("/proc/self/task").expect("the threads of this process");
    // Reading fails for a thread that has just ended.
    let names = tasks
        .flatten()
        .filter_map(|task| std::fs::read_to_string(task.path().join("comm")).ok());
    names.filter(|name| name.trim() == "lock-runtime").count()
}

/// Drops a manager, its lease and a waiting call, while the network is in this mode.
async fn drop_all(fleet: &Fleet, ttl: Duration, mode: &Mode) {
    let builder = fleet.builder().node_timeout(Duration::from_millis(500));
    let locks: LockManager = builder.build().expect("a valid configuration");
    ready(&locks).await;
    let request = || locks.lock("k").ttl(ttl);
    let lease = request().wait(DEADLINE).acquire().await.expect("free");
    let waiting = tokio::spawn(request().wait_forever().acquire());
    eventually(DEADLINE, "all nodes have the lock", || {
        fleet.nodes_with("k") == 3
    })
    .await;
    for proxy in fleet.proxies() {
        proxy.set(mode.clone());
    }
    drop(locks);
    drop(lease);
    waiting.abort();
}

async fn assert_nothing_is_left(fleet: &Fleet) {
    fleet.assert_no_keys("*").await;
    eventually(DEADLINE, "no thread and no connection is left", || {
        let mut open = fleet.proxies().iter().map(Proxy::open_connections);
        manager_threads() == 0 && open.all(|connections| connections == 0)
    })
    .await;
}

#[tokio::test]
async fn a_dropped_manager_finishes_its_work_and_ends() {
    let fleet = Fleet::start(3).behind_proxies();
    fleet.bootstrap().await;
    assert_nothing_is_left(&fleet).await;

    drop_all(&fleet, TTL, &Mode::Pass).await;
    assert_nothing_is_left(&fleet).await;

    // Nodes that answer later get the release later.
    for mode in [Mode::Blackhole, Mode::Refuse] {
        drop_all(&fleet, TTL, &mode).await;
        stays(
            Duration::from_millis(300),
            "the manager still retries the release",
            || manager_threads() == 1 && fleet.nodes_with("k") == 3,
        )
        .await;
        for proxy in fleet.proxies() {
            proxy.set(Mode::Pass);
        }
        assert_nothing_is_left(&fleet).await;
    }

    // If the nodes stay unreachable, the lock ends with its TTL.
    drop_all(&fleet, Duration::from_secs(2), &Mode::Refuse).await;
    assert_nothing_is_left(&fleet).await;
}

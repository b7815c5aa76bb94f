//! A lock has at most one holder, in all tasks, managers and processes.

use lock_runtime::{LockError, LockManager};
use lock_tests::{Fleet, Recorder, ready};
use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

const TTL: Duration = Duration::from_secs(30);

/// This is not atomic on purpose: if two tasks do it at the same time, one update is lost.
async fn increment(counter: &AtomicU32) {
    let value = counter.load(Ordering::SeqCst);
    tokio::task::yield_now().await;
    counter.store(value + 1, Ordering::SeqCst);
}

async fn assert_exclusive(managers: &[LockManager], tasks: usize, rounds: u32) {
    let record = Recorder::new();
    let counter = Arc::new(AtomicU32::new(0));
    let mut running = tokio::task::JoinSet::new();
    for task in 0..tasks {
        let locks = managers[task % managers.len()].clone();
        let (record, counter) = (record.clone(), Arc::clone(&counter));
        running.spawn(async move {
            for _ in 0..rounds {
                let request = locks.lock("counter").ttl(TTL).wait_forever();
                let (record, counter) = (record.clone(), Arc::clone(&counter));
                let outcome = request.run(|_| async move {
                    let _inside = record.enter("counter", &task.to_string());
                    increment(&counter).await;
                });
                outcome.await.expect("acquired");
            }
        });
    }
    while let Some(ended) = running.join_next().await {
        ended.expect("no panic");
    }
    let entries = record.assert_exclusive("counter");
    assert_eq!(entries, tasks * rounds as usize);
    assert_eq!(
        counter.load(Ordering::SeqCst),
        u32::try_from(entries).unwrap()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tasks_of_one_manager_exclude_each_other() {
    let fleet = Fleet::start(5);
    assert_exclusive(&[fleet.manager()], 50, 2).await;
    fleet.assert_no_keys("*").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tasks_of_several_managers_exclude_each_other() {
    let fleet = Fleet::start(5);
    let managers: Vec<_> = (0..4).map(|_| fleet.manager()).collect();
    assert_exclusive(&managers, 12, 8).await;
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn tasks_on_one_thread_exclude_each_other_with_one_node() {
    let fleet = Fleet::start(1);
    assert_exclusive(&[fleet.manager()], 20, 5).await;
    fleet.assert_no_keys("*").await;
}

#[tokio::test(start_paused = true)]
async fn tasks_exclude_each_other_with_embedded_nodes() {
    assert_exclusive(&[LockManager::in_memory()], 50, 10).await;
}

/// Each process increments a number in a file, which is not atomic.
#[tokio::test]
async fn processes_exclude_each_other() {
    const PROCESSES: usize = 4;
    const ROUNDS: usize = 10;
    let fleet = Fleet::start(5);
    let record = Recorder::new();
    let counter = record.path().with_file_name("counter");
    std::fs::write(&counter, "0").unwrap();

    let mut processes: Vec<_> = (0..PROCESSES)
        .map(|number| {
            let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_lock_child"));
            command
                .args(["count", &number.to_string(), &ROUNDS.to_string()])
                .args([record.path(), &counter])
                .env("LOCK_NODES", fleet.lock_nodes());
            lock_tests::processes::Peer::start(command)
        })
        .collect();
    for process in &mut processes {
        let (status, lines) = process.finish().await;
        assert!(status.success(), "{status}: {lines:?}");
    }
    assert_eq!(record.assert_exclusive("counter"), PROCESSES * ROUNDS);
    let sum = std::fs::read_to_string(&counter).unwrap();
    assert_eq!(sum, (PROCESSES * ROUNDS).to_string());
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn a_held_lock_is_busy_and_reports_its_remaining_time() {
    let fleet = Fleet::start(5);
    let (ours, theirs) = (fleet.manager(), fleet.manager());
    let lease = ours.lock("k").ttl(TTL).acquire().await.expect("free");
    let error = theirs.lock("k").ttl(TTL).acquire().await.expect_err("held");
    assert!(error.is_busy() && !error.is_outage(), "{error}");
    assert_eq!(error.key(), Some("k"));
    let retry_after = error.retry_after().expect("a busy lock");
    assert!(retry_after <= TTL, "{retry_after:?}");
    assert!(retry_after > TTL / 2, "{retry_after:?}");
    assert!(error.votes().len() >= 3, "{:?}", error.votes());

    lease.release().await.expect("released");
    let lease = theirs
        .lock("k")
        .ttl(TTL)
        .acquire()
        .await
        .expect("free again");
    lease.release().await.expect("released");
}

#[tokio::test]
async fn each_lock_has_its_own_ttl() {
    let fleet = Fleet::start(5);
    let locks = fleet.manager();
    let short = locks
        .lock("short")
        .ttl(TTL / 3)
        .acquire()
        .await
        .expect("free");
    let long = locks.lock("long").ttl(TTL).acquire().await.expect("free");
    for (key, max_ttl) in [("short", 10_000), ("long", 30_000)] {
        let servers = fleet.servers().iter().filter(|server| server.exists(key));
        let ttls: Vec<_> = servers.map(|server| server.pttl(key)).collect();
        assert!(ttls.len() >= 3, "{key} is on a majority: {ttls:?}");
        assert!(
            ttls.iter()
                .all(|ttl| (max_ttl - 5_000..=max_ttl).contains(ttl)),
            "{key}: {ttls:?}"
        );
    }
    fleet.assert_no_key_without_ttl();
    assert!(short.remaining() < Duration::from_secs(10));
    assert!(long.remaining() < TTL);
    long.release().await.expect("released");
    short.release().await.expect("released");
}

#[tokio::test]
async fn several_keys_are_acquired_together_or_not_at_all() {
    let fleet = Fleet::start(5);
    let (ours, theirs) = (fleet.manager(), fleet.manager());
    let one = ours
        .lock("account:2")
        .ttl(TTL)
        .acquire()
        .await
        .expect("free");
    let both = || {
        theirs
            .lock_all(["account:2", "account:1", "account:2"])
            .ttl(TTL)
    };
    let error = both().acquire().await.expect_err("one is held");
    assert_matches!(&error, LockError::Busy { key, .. } if key.as_str() == "account:2");
    fleet.assert_no_keys("account:1").await;

    one.release().await.expect("released");
    let lease = both().acquire().await.expect("both are free");
    for key in ["account:1", "account:2"] {
        assert!(fleet.nodes_with(key) >= 3);
        let error = ours.lock(key).ttl(TTL).acquire().await.expect_err("held");
        assert!(error.is_busy(), "{error}");
    }
    lease.release().await.expect("released");
    fleet.assert_no_keys("*").await;
}

/// Such a key blocks the lock until an operator deletes it, so the error must point to it.
#[tokio::test]
async fn the_error_reports_a_key_that_never_expires() {
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let locks = fleet.manager();
    ready(&locks).await;
    for server in fleet.servers() {
        let () = server.command(&["SET", "k", "not a lock"]);
    }
    let request = || locks.lock("k").ttl(TTL);
    let error = request().acquire().await.expect_err("blocked");
    assert_matches!(&error, LockError::Busy { never_expires, .. } if *never_expires);
    assert!(error.to_string().contains("no TTL"), "{error}");

    for server in fleet.servers() {
        let _: u64 = server.command(&["DEL", "k"]);
    }
    let held = request().acquire().await.expect("free");
    let error = request().acquire().await.expect_err("held");
    assert_matches!(&error, LockError::Busy { never_expires, .. } if !never_expires);
    held.release().await.expect("released");
}

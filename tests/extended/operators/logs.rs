//! The log reports errors of lock nodes and their end, once each. It has the details that a response leaves out.

use axum_core::response::IntoResponse;
use lock_runtime::LockManager;
use lock_tests::logs::{capture, capture_through, captured};
use lock_tests::{
    DEADLINE, Disk, Fleet, Proxy, RedisServer, eventually, eventually_async, patient_builder, ready,
};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const TTL: Duration = Duration::from_secs(3);

/// Succeeds if one line of the log contains all these words. The error is the log.
fn logged(words: &[&str]) -> Result<(), String> {
    let log = captured();
    let has_words = |line: &str| words.iter().all(|word| line.contains(word));
    if log.lines().any(has_words) {
        Ok(())
    } else {
        Err(log)
    }
}

#[tokio::test]
async fn the_log_reports_a_returning_node_and_a_vote_that_does_not_count() {
    capture();
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let locks = fleet.builder().max_ttl(Duration::from_mins(1)).build();
    let locks = locks.expect("the configuration is valid");
    ready(&locks).await;
    let [first, second, _] = fleet.servers() else {
        panic!("not three servers");
    };
    eventually(DEADLINE, "the lost connection is logged", || {
        let _: u64 = first.command(&["CLIENT", "KILL", "TYPE", "normal"]);
        logged(&["WARN", &first.name(), "lock node lost"])
    })
    .await;
    eventually(DEADLINE, "the return of the first node is logged", || {
        logged(&["INFO", &first.name(), "lock node is back"])
    })
    .await;
    second.kill();
    eventually(DEADLINE, "the failure of the second node is logged", || {
        logged(&["WARN", &second.name(), "lock node cannot be used"])
    })
    .await;
    second.restart(Disk::Lose).await;
    eventually(
        DEADLINE,
        "the return of the second node without a vote is logged",
        || {
            logged(&[
                "WARN",
                &second.name(),
                "is back, but restarted or was promoted",
            ])
        },
    )
    .await;
}

#[tokio::test]
async fn a_response_for_a_wrong_ttl_is_logged_as_an_error_and_a_busy_lock_is_not() {
    capture();
    let locks = LockManager::in_memory();
    let held = locks
        .lock("k")
        .ttl(TTL)
        .acquire()
        .await
        .expect("the lock is free");
    let busy = locks.lock("k").ttl(TTL).acquire().await;
    let busy = busy.expect_err("the lock is held").into_response();
    assert_eq!(busy.status(), http::StatusCode::TOO_MANY_REQUESTS);
    assert!(!captured().contains("ERROR"), "{}", captured());
    held.release().await.expect("the lock is released");

    let refused = locks
        .lock("k")
        .ttl(TTL * 1000)
        .extend(false)
        .acquire()
        .await;
    let refused = refused.expect_err("the TTL is too long").into_response();
    assert_eq!(refused.status(), http::StatusCode::INTERNAL_SERVER_ERROR);
    logged(&["ERROR", "longer than max_ttl"]).expect("the error is logged");
}

#[tokio::test]
async fn an_outage_is_logged_in_one_line_that_names_every_node() {
    capture();
    let locks = LockManager::unavailable();
    for _ in 0..200 {
        let request = locks.lock("k").name("shop::pay").ttl(TTL);
        let outage = request
            .acquire()
            .await
            .expect_err("the nodes are unavailable");
        assert_eq!(
            outage.into_response().status(),
            http::StatusCode::SERVICE_UNAVAILABLE
        );
    }
    let log = captured();
    let is_ours = |line: &&str| line.contains("shop::pay") && !line.starts_with("DEBUG");
    let lines: Vec<_> = log.lines().filter(is_ours).collect();
    let [line] = &*lines else {
        panic!("{} lines: {log}", lines.len());
    };
    assert!(
        line.contains("ERROR") && line.contains("5 of 5 lock nodes"),
        "{line}"
    );
    for node in 1..=5 {
        assert!(line.contains(&format!("unavailable-{node}")), "{line}");
    }
}

/// The address of the node leads to two servers in turn, and neither can be used.
#[tokio::test]
async fn errors_that_alternate_are_logged_once_each() {
    capture();
    let good = RedisServer::start();
    let replica = RedisServer::options().replica_of(&good).start();
    // This server does not have the user of the locks.
    let without_user = RedisServer::options().everything_permitted().start();
    let proxy = Proxy::start(&good);
    let locks = patient_builder().node(proxy.url());
    let locks = locks.build().expect("the configuration is valid");
    ready(&locks).await;
    for _ in 0..10 {
        for (server, reason) in [(&replica, "it is a replica"), (&without_user, "WRONGPASS")] {
            proxy.forward_to(server.address());
            proxy.reset();
            eventually_async(DEADLINE, reason, || async {
                // The first requests may still reach the previous server.
                let outcome = match locks.lock("k").ttl(TTL).acquire().await {
                    Ok(_) => "granted".to_owned(),
                    Err(error) => error.to_string(),
                };
                if outcome.contains(reason) {
                    Ok(())
                } else {
                    Err(outcome)
                }
            })
            .await;
        }
    }
    let log = captured();
    for reason in ["it is a replica", "WRONGPASS"] {
        let words = ["lock node cannot be used", &proxy.name(), reason];
        let has_words = |line: &&str| words.iter().all(|word| line.contains(word));
        assert_eq!(log.lines().filter(has_words).count(), 1, "{log}");
    }
    proxy.forward_to(good.address());
    proxy.reset();
    ready(&locks).await;
    eventually(DEADLINE, "the return of the node is logged", || {
        logged(&["INFO", &proxy.name(), "lock node is back"])
    })
    .await;
}

/// A log writer blocks, for example, if standard output is a full pipe.
#[tokio::test]
async fn a_blocked_log_writer_does_not_stop_the_locks() {
    static IS_BLOCKED: AtomicBool = AtomicBool::new(false);
    capture_through(|| {
        while IS_BLOCKED.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(10));
        }
    });
    let fleet = Fleet::start(3);
    let locks = fleet.manager();
    let held = locks.lock("k").ttl(TTL).wait(DEADLINE).acquire().await;
    let held = held.expect("the lock is free");
    ready(&locks).await;
    IS_BLOCKED.store(true, Ordering::Relaxed);
    fleet.servers()[0].kill();
    let since = Instant::now();
    let mut others = 0;
    while since.elapsed() < 3 * TTL {
        assert!(
            held.remaining() > Duration::ZERO,
            "lost after {:?}",
            since.elapsed()
        );
        let other = locks
            .lock("other")
            .ttl(TTL)
            .acquire()
            .await
            .expect("the lock is free");
        other.release().await.expect("the lock is released");
        others += 1;
        tokio::time::sleep(TTL / 20).await;
    }
    assert!(others > 0);
    assert!(
        !captured().contains("WARN"),
        "the writer did not block: {}",
        captured()
    );
    IS_BLOCKED.store(false, Ordering::Relaxed);
    let name = fleet.servers()[0].name();
    eventually(
        DEADLINE,
        "the failure is logged when the writer continues",
        || logged(&["WARN", &name]),
    )
    .await;
    held.release().await.expect("the lock is released");
}

#[tokio::test]
async fn the_first_lock_after_an_outage_is_logged_and_the_first_after_a_mistake_is_not() {
    capture();
    let locks = LockManager::in_memory();
    let call = |locks: &LockManager, key| locks.lock(key).ttl(TTL).name("pay").run(|_| async {});
    call(&locks, "").await.expect_err("the key is empty");
    call(&locks, "k").await.expect("free");
    logged(&["lock acquired again"]).expect_err("there was no outage");
    for _ in 0..2 {
        let outage = call(&LockManager::unavailable(), "k").await;
        assert!(outage.is_err_and(|error| error.is_outage()));
    }
    call(&locks, "k").await.expect("free");
    logged(&["INFO", "lock acquired again", "pay", "left_out="]).expect("the outage is over");
}

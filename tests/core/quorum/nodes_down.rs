//! If a minority of the nodes fails, callers do not notice it. If a majority fails, callers soon get an error.

use super::OTHER_CLIENT;
use lock_runtime::{LockError, LockManager, LockManagerBuilder, Vote};
use lock_tests::{
    DEADLINE, Disk, Fleet, Mode, Proxy, RedisServer, cycle, eventually, eventually_async,
    patient_builder, ready,
};
use std::assert_matches;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const TTL: Duration = Duration::from_mins(1);

/// For tests in which nodes restart, because a restarted node has no vote for this long.
const MAX_TTL: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Refused,
    Blackholed,
    Killed,
    Paused,
}

impl Fault {
    const ALL: [Self; 4] = [Self::Refused, Self::Blackholed, Self::Killed, Self::Paused];

    fn break_node(self, server: &RedisServer, proxy: &Proxy) {
        match self {
            Self::Refused => proxy.set(Mode::Refuse),
            Self::Blackholed => proxy.set(Mode::Blackhole),
            Self::Killed => server.kill(),
            Self::Paused => server.pause(),
        }
    }

    async fn repair_node(self, server: &RedisServer, proxy: &Proxy) {
        match self {
            Self::Refused | Self::Blackholed => proxy.set(Mode::Pass),
            Self::Killed => server.restart(Disk::Lose).await,
            Self::Paused => server.resume(),
        }
    }
}

#[tokio::test]
async fn a_failed_minority_does_not_affect_callers() {
    for fault in Fault::ALL {
        let fleet = Fleet::start(5).behind_proxies();
        let locks = fleet.builder().max_ttl(MAX_TTL).build().unwrap();
        cycle(&locks, "before", MAX_TTL).await;
        for down in 0..2 {
            fault.break_node(&fleet.servers()[down], &fleet.proxies()[down]);
            for round in 0..20 {
                cycle(&locks, &format!("{fault:?}:{down}:{round}"), MAX_TTL).await;
            }
        }
        for down in 0..2 {
            fault
                .repair_node(&fleet.servers()[down], &fleet.proxies()[down])
                .await;
        }
        let all_vote = format!("{fault:?}: all nodes vote again");
        eventually_async(DEADLINE, &all_vote, || async {
            let lease = locks.lock("after").ttl(MAX_TTL).acquire().await;
            let lease = lease.expect("free");
            let nodes = fleet.nodes_with("after");
            lease.release().await.expect("released");
            if nodes == 5 {
                Ok(())
            } else {
                Err(format!("on {nodes} nodes"))
            }
        })
        .await;
        fleet.assert_no_keys("*").await;
    }
}

#[tokio::test]
async fn a_failed_majority_is_an_outage_and_no_function_runs() {
    for fault in Fault::ALL {
        let fleet = Fleet::start(5).behind_proxies();
        let locks = fleet.builder().max_ttl(MAX_TTL).build().unwrap();
        cycle(&locks, "before", MAX_TTL).await;
        for down in 0..3 {
            fault.break_node(&fleet.servers()[down], &fleet.proxies()[down]);
        }
        let has_run = AtomicBool::new(false);
        let request = locks.lock("k").ttl(MAX_TTL);
        let outcome = request
            .run(|_| async { has_run.store(true, Ordering::SeqCst) })
            .await;
        let error = outcome.expect_err("two of five are no majority");
        assert!(!has_run.load(Ordering::SeqCst), "{fault:?}");
        assert!(error.is_outage() && !error.is_busy(), "{fault:?}: {error}");
        let failed = error
            .votes()
            .iter()
            .filter(|vote| matches!(vote.vote, Vote::Failed(_)));
        assert!(failed.count() >= 3, "{fault:?}: {error}");
        for proxy in &fleet.proxies()[..3] {
            assert!(
                error.to_string().contains(&proxy.name()),
                "{fault:?}: {error}"
            );
        }
        assert!(!locks.ready().await, "{fault:?}");

        for down in 0..3 {
            fault
                .repair_node(&fleet.servers()[down], &fleet.proxies()[down])
                .await;
        }
        // The same manager works again, without a restart.
        cycle(&locks, &format!("{fault:?}"), MAX_TTL).await;
        fleet.assert_no_keys("*").await;
    }
}

#[tokio::test]
async fn an_outage_is_reported_after_the_node_timeout() {
    // This is long, so that the test can measure it on a busy machine.
    const NODE_TIMEOUT: Duration = Duration::from_secs(2);
    let fleet = Fleet::start(5).behind_proxies();
    let locks = fleet.builder().node_timeout(NODE_TIMEOUT).build().unwrap();
    cycle(&locks, "before", MAX_TTL).await;
    for proxy in &fleet.proxies()[..3] {
        proxy.set(Mode::Blackhole);
    }
    let started = Instant::now();
    let error = locks.lock("k").ttl(TTL).acquire().await;
    let error = error.expect_err("a majority does not answer");
    let elapsed = started.elapsed();
    assert_matches!(error, LockError::NoQuorum { .. });
    assert!(
        elapsed + Duration::from_millis(10) >= NODE_TIMEOUT,
        "{elapsed:?}"
    );
    assert!(elapsed < 2 * NODE_TIMEOUT, "{elapsed:?}");
    assert!(error.to_string().contains("no answer in 2s"), "{error}");
}

#[tokio::test]
async fn a_silent_minority_does_not_delay_a_call() {
    const NODE_TIMEOUT: Duration = Duration::from_secs(10);
    let fleet = Fleet::start(5).behind_proxies();
    let locks = fleet.builder().node_timeout(NODE_TIMEOUT).build().unwrap();
    cycle(&locks, "before", MAX_TTL).await;
    for proxy in &fleet.proxies()[..2] {
        proxy.set(Mode::Blackhole);
    }
    let started = Instant::now();
    let lease = locks.lock("k").ttl(TTL).acquire().await;
    let lease = lease.expect("three of five nodes vote");
    let error = locks.lock("k").ttl(TTL).acquire().await.expect_err("held");
    assert!(error.is_busy(), "{error}");
    lease.release().await.expect("released");
    let elapsed = started.elapsed();
    assert!(elapsed < NODE_TIMEOUT / 2, "{elapsed:?}");
}

#[tokio::test]
async fn a_manager_can_be_built_while_a_minority_is_down() {
    let fleet = Fleet::start(5).behind_proxies();
    fleet.bootstrap().await;
    fleet.proxies()[0].set(Mode::Refuse);
    fleet.proxies()[1].set(Mode::Blackhole);
    let started = Instant::now();
    let locks = fleet.manager();
    assert!(
        started.elapsed() < Duration::from_secs(1),
        "the builder waited for nodes"
    );
    cycle(&locks, "k", TTL).await;

    fleet.proxies()[2].set(Mode::Refuse);
    eventually(DEADLINE, "the connection is closed", || {
        fleet.proxies()[2].open_connections() == 0
    })
    .await;
    let error = locks.lock("k").ttl(TTL).acquire().await;
    let error = error.expect_err("two of five nodes are no majority");
    assert!(error.is_outage(), "{error}");
}

/// Three of five nodes answer, and another client holds the lock on one of them.
#[tokio::test]
async fn a_quorum_is_a_majority_of_all_configured_nodes() {
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    for server in &fleet.servers()[3..] {
        server.kill();
    }
    let locks = fleet.manager();
    cycle(&locks, "k", TTL).await;
    let first = &fleet.servers()[0];
    let _: String = first.command(&["SET", "k", OTHER_CLIENT]);
    let error = locks.lock("k").ttl(TTL).acquire().await;
    let error = error.expect_err("two of five nodes are no majority");
    assert!(error.is_busy(), "{error}");
    assert_eq!(first.get("k").as_deref(), Some(OTHER_CLIENT));
}

#[tokio::test]
async fn errors_contain_the_message_of_redis_but_no_password() {
    let options = RedisServer::options();
    let fleet = Fleet::of([options.clone(), options.clone(), options.password("right")]);
    fleet.bootstrap().await;
    let wrong = fleet
        .servers()
        .iter()
        .map(|server| format!("redis://:wrong@{}", server.name()));
    let nodes = fleet.urls().into_iter().take(2).chain(wrong.skip(2));
    let locks = nodes
        .fold(patient_builder(), LockManagerBuilder::node)
        .build()
        .unwrap();
    let lease = locks
        .lock("k")
        .ttl(TTL)
        .wait(DEADLINE)
        .acquire()
        .await
        .expect("two of three nodes vote");
    let error = locks.lock("k").ttl(TTL).acquire().await.expect_err("held");
    assert!(error.is_busy());
    lease.release().await.expect("released");

    // An application uses the same key for a list on one node. The list must not change.
    let _: u64 = fleet.servers()[0].command(&["RPUSH", "k", "an application's value"]);
    let error = locks.lock("k").ttl(TTL).acquire().await;
    let error = error.expect_err("one of three nodes is no majority");
    assert!(error.is_outage(), "{error}");
    let text = error.to_string();
    assert!(text.contains("WRONGPASS"), "{text}");
    assert!(text.contains("WRONGTYPE"), "{text}");
    for word in ["right", "wrong"] {
        let output = format!("{text} {error:?} {locks:?}");
        assert!(!output.contains(&format!(":{word}@")), "{output}");
    }
    let length: u64 = fleet.servers()[0].command(&["LLEN", "k"]);
    assert_eq!(length, 1);

    let server = RedisServer::options().password("secret").start();
    let locks = patient_builder()
        .node(format!("redis://{}", server.name()))
        .build()
        .unwrap();
    let error = locks
        .lock("k")
        .ttl(TTL)
        .wait(Duration::from_millis(200))
        .acquire()
        .await;
    let text = error.expect_err("the URL has no password").to_string();
    assert!(text.contains("NOAUTH"), "{text}");
}

/// A manager whose Redis user has these permissions.
fn manager_with_permissions(fleet: &Fleet, permissions: &[&str]) -> LockManager {
    let nodes = fleet.servers().iter().map(|server| {
        // Redis 6.2 gives a new user all channels.
        let user = ["ACL", "SETUSER", "locks", "on", ">p:w@d", "resetchannels"];
        let patterns = ["~shop:*", "~{shop:*", "&shop:*", "&{shop:*"];
        let _: String = server.command(&[&user[..], &patterns, permissions].concat());
        server.reset_command_stats();
        format!("redis://locks:p%3Aw%40d@{}", server.name())
    });
    let builder = nodes.fold(patient_builder(), LockManagerBuilder::node);
    builder
        .prefix("shop:")
        .accept("eviction,restarts")
        .build()
        .unwrap()
}

/// Acquires a lock, tries to acquire it again, and releases it. Returns the commands that the nodes received.
async fn received_commands(fleet: &Fleet, locks: &LockManager) -> BTreeSet<String> {
    ready(locks).await;
    for server in fleet.servers() {
        server.reset_command_stats();
    }
    let request = locks
        .lock("k")
        .ttl(TTL)
        .wait(DEADLINE)
        .hold_at_least(TTL / 1000);
    let lease = request.acquire().await.expect("free");
    let error = locks.lock("k").ttl(TTL).acquire().await.expect_err("held");
    assert!(error.is_busy(), "{error}");
    assert!(fleet.nodes_with("shop:k") >= 2, "the key has no prefix");
    fleet.assert_no_key_without_ttl();
    lease.release().await.expect("released");
    fleet.assert_no_keys("shop:*").await;
    let stats = fleet.servers().iter().flat_map(RedisServer::command_stats);
    stats.map(|(command, _)| command).collect()
}

/// Without permission for `INFO`, the version of the server is unknown. Scripts work with all versions.
#[tokio::test]
async fn a_server_of_unknown_version_gets_scripts() {
    let fleet = Fleet::start(3);
    let locks = manager_with_permissions(&fleet, &["+@all", "-info"]);
    let commands = received_commands(&fleet, &locks).await;
    assert!(commands.contains("eval"), "{commands:?}");
}

#[tokio::test]
async fn the_documented_permissions_are_enough() {
    let create_user = lock_tests::acl::command();
    // By default, the harness creates the documented user for keys without a prefix.
    let fleet = Fleet::of((0..3).map(|_| RedisServer::options().everything_permitted()));
    let mut builder = patient_builder().prefix("shop:");
    for server in fleet.servers() {
        let _: String = server.command(&create_user);
        builder = builder.node(format!("redis://shop:password@{}", server.name()));
    }
    let (holder, waiter) = (builder.clone().build().unwrap(), builder.build().unwrap());
    lock_tests::ready(&holder).await;
    lock_tests::ready(&waiter).await;
    for key in ["k", "{tag}k", "a}b"] {
        let request = |locks: &LockManager| locks.lock(key).ttl(TTL).fenced(true).wait(DEADLINE);
        let held = request(&holder).acquire().await.expect("free");
        let waiting = tokio::spawn(request(&waiter).acquire());
        let servers = fleet.servers();
        // There is no waiting mark for `a}b`, so the test looks for the connection.
        eventually(DEADLINE, "the second caller waits", || {
            servers.iter().any(RedisServer::tracks_keys)
        })
        .await;
        held.release().await.expect("released");
        let lease = waiting.await.expect("no panic").expect("acquired");
        lease.release().await.expect("released");
        fleet.assert_no_waiters().await;
    }
    for server in fleet.servers() {
        let denied: Vec<Vec<redis::Value>> = server.command(&["ACL", "LOG"]);
        assert!(denied.is_empty(), "{denied:?}");
    }
}

#[tokio::test]
async fn databases_of_one_server_have_separate_locks() {
    let server = RedisServer::start();
    let manager = |database: &str| {
        let node = format!("{}{database}", server.url());
        patient_builder().node(node).build().unwrap()
    };
    let (first, second) = (manager(""), manager("/1"));
    lock_tests::ready(&first).await;
    lock_tests::ready(&second).await;
    let in_second = second.lock("k").ttl(TTL).acquire().await.expect("free");
    assert!(!server.exists("k"), "the key is in the first database");
    let in_first = first.lock("k").ttl(TTL).acquire().await.expect("free");
    let again = manager("/1").lock("k").ttl(TTL).wait(TTL / 1000);
    assert!(again.acquire().await.expect_err("held").is_busy());
    in_first.release().await.expect("released");
    in_second.release().await.expect("released");
}

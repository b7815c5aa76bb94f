//! A caller that waits for a lock of another process wakes when the lock is released or expires.
//!
//! If no server reports the release, the caller still tries again regularly. No waiting mark is left on the servers.

use lock_runtime::{LockError, LockManager};
use lock_tests::version::{acquire_command, is_before_7};
use lock_tests::{DEADLINE, Fleet, Mode, RedisServer, eventually, eventually_async};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

const TTL: Duration = Duration::from_mins(1);

/// This is long, so that a busy machine does not look like an outage.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// A waiting caller tries again after this time at most, even if no server reports a release.
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// Another client holds the key on all servers.
fn occupy(fleet: &Fleet, key: &str, millis: &str) {
    for server in fleet.servers() {
        let _: String = server.command(&["SET", key, "another client", "PX", millis]);
    }
}

/// The other client releases its lock. A waiting caller may have the key on some servers already, and keeps it.
fn delete(fleet: &Fleet, key: &str) {
    const RELEASE: &str =
        "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1]) or 0";
    for server in fleet.servers() {
        let _: u64 = server.command(&["EVAL", RELEASE, "1", key, "another client"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_key_notifies_waiting_processes() {
    let fleet = Fleet::start(5);
    let (holder, waiter) = (fleet.patient_manager().await, fleet.patient_manager().await);
    fleet.assert_waiter_is_notified(&holder, &waiter).await;
}

/// All waiting processes try at the same moment. Those that do not get the lock stop after one node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_release_most_attempts_need_only_one_request() {
    const WAITERS: u64 = 7;
    let fleet = Fleet::start(5);
    let holder = fleet.patient_manager().await;
    let mut managers = Vec::new();
    for _ in 0..WAITERS {
        managers.push(fleet.patient_manager().await);
    }
    // The number of acquire requests at each node, in ascending order.
    let acquires = || -> Vec<u64> {
        let stats = fleet.servers().iter().map(RedisServer::command_stats);
        let mut acquires: Vec<_> = stats
            .map(|stats| {
                let count = |name: &str| stats.get(name).copied().unwrap_or(0);
                // With Redis 6.2, acquires and releases are both scripts, but only a release calls `DEL`.
                let releases = if is_before_7() { count("del") } else { 0 };
                count(acquire_command()) - releases
            })
            .collect();
        acquires.sort_unstable();
        acquires
    };
    let mut requests_to_other_nodes = Vec::new();
    for round in 0..15 {
        let key = format!("k{round}");
        let held = holder.lock(&*key).ttl(TTL).acquire().await.expect("free");
        fleet
            .servers()
            .iter()
            .for_each(RedisServer::reset_command_stats);
        let mut waits = JoinSet::new();
        for locks in &managers {
            waits.spawn(locks.lock(&*key).ttl(TTL).wait(DEADLINE).acquire());
        }
        eventually(DEADLINE, "all processes watch the lock", || {
            let stats = fleet.servers().iter().map(RedisServer::command_stats);
            let watches = stats.filter_map(|stats| stats.get("pttl").copied());
            watches.max() >= Some(WAITERS)
        })
        .await;
        for server in fleet.servers() {
            server.reset_command_stats();
        }
        held.release().await.expect("released");
        let winner = waits.join_next().await.expect("a waiting call");
        let winner = winner.expect("no panic");
        eventually(DEADLINE, "all processes have tried", || {
            acquires()[4] >= WAITERS
        })
        .await;
        requests_to_other_nodes.push(acquires()[..4].iter().sum::<u64>());
        waits.shutdown().await;
        drop(winner);
    }
    requests_to_other_nodes.sort_unstable();
    // The winner sends four. On a busy machine, a second attempt may send some more.
    let median = requests_to_other_nodes[7];
    assert!(median <= WAITERS, "{requests_to_other_nodes:?}");
    fleet.assert_no_waiters().await;
}

/// With paused time, a poll would come up to 250 ms after the expiry.
#[tokio::test(start_paused = true)]
async fn an_expired_key_wakes_waiting_processes() {
    let node = lock_runtime::memory();
    let [holder, waiter] =
        [(); 2].map(|()| LockManager::builder().prefix("").node(node.clone()).build());
    let (holder, waiter) = (holder.expect("valid"), waiter.expect("valid"));
    for ttl in [40, 700, 2000].map(Duration::from_millis) {
        let started = tokio::time::Instant::now();
        let _expiring = holder.lock("k").ttl(ttl).extend(false).acquire().await;
        let lease = waiter.lock("k").ttl(TTL).wait(DEADLINE).acquire().await;
        let expected = ttl..=ttl + Duration::from_millis(2);
        let elapsed = started.elapsed();
        assert!(expected.contains(&elapsed), "{ttl:?}: {elapsed:?}");
        lease.expect("acquired").release().await.expect("released");
    }
}

/// Some calls get the lock, some fail, and some are aborted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_waiting_calls_leave_no_mark() {
    let fleet = Fleet::start(3);
    let (holder, waiter) = (fleet.patient_manager().await, fleet.patient_manager().await);
    for round in 0..10 {
        let mut held = Vec::new();
        let mut waits = JoinSet::new();
        for number in 0..100_u64 {
            let key = format!("k{number}");
            held.push(holder.lock(&*key).ttl(TTL).acquire().await.expect("free"));
            let wait = match number % 3 {
                0 => DEADLINE,
                _ => Duration::from_millis(5 * number % 40 + 1),
            };
            waits.spawn(waiter.lock(&*key).ttl(TTL).wait(wait).acquire());
        }
        eventually(DEADLINE, "a process waits", || {
            fleet.nodes_with_waiters() > 0
        })
        .await;
        if round % 2 == 1 {
            waits.abort_all();
        }
        drop(held);
        while let Some(ended) = waits.join_next().await {
            match ended {
                Ok(Ok(lease)) => drop(lease),
                Ok(Err(error)) => assert!(error.is_busy(), "{error}"),
                Err(error) => assert!(error.is_cancelled(), "{error}"),
            }
        }
        eventually(DEADLINE, "all locks are free", || {
            (0..100).all(|number| fleet.nodes_with(&format!("k{number}")) == 0)
        })
        .await;
    }
    fleet.assert_no_waiters().await;
    assert_eq!(waiter.stats().no_quorum, 0);
}

/// A client may not have the permission for `CLIENT TRACKING`. It sends the refused command only once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_notifications_a_waiting_call_tries_again() {
    let fleet = Fleet::start(3);
    let mut builder = LockManager::builder().prefix("").node_timeout(NODE_TIMEOUT);
    for server in fleet.servers() {
        let rules = [
            "ACL", "SETUSER", "limited", "on", ">secret", "~*", "+@all", "-client",
        ];
        let _: String = server.command(&rules);
        builder = builder.node(&*format!(
            "redis://limited:secret@127.0.0.1:{}",
            server.port()
        ));
    }
    let (holder, waiter) = (
        builder.clone().build().expect("a manager"),
        builder.build().expect("a manager"),
    );
    lock_tests::ready(&holder).await;
    lock_tests::ready(&waiter).await;
    for server in fleet.servers() {
        let _: String = server.command(&["ACL", "LOG", "RESET"]);
    }
    for _ in 0..5 {
        let held = holder.lock("k").ttl(TTL).acquire().await.expect("free");
        let waiting = tokio::spawn(waiter.lock("k").ttl(TTL).wait(DEADLINE).acquire());
        sleep(Duration::from_millis(30)).await;
        held.release().await.expect("released");
        let lease = waiting.await.expect("no panic").expect("acquired");
        lease.release().await.expect("released");
    }
    for server in fleet.servers() {
        // A connection tries the command only once, so only a new connection can add an entry.
        let refused: Vec<redis::Value> = server.command(&["ACL", "LOG"]);
        assert!(refused.len() <= 1, "{refused:?}");
    }
}

/// The connection of a waiting process breaks, and the lock is released before there is a new one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_during_a_broken_connection_is_not_missed() {
    let fleet = Fleet::start(3).behind_proxies();
    let locks = fleet.patient_manager().await;
    for _ in 0..5 {
        occupy(&fleet, "k", "60000");
        let waiting = tokio::spawn(locks.lock("k").ttl(TTL).wait(DEADLINE).acquire());
        eventually(DEADLINE, "a process waits", || {
            fleet.nodes_with_waiters() == 1
        })
        .await;
        for proxy in fleet.proxies() {
            proxy.set(Mode::Refuse);
        }
        delete(&fleet, "k");
        for proxy in fleet.proxies() {
            proxy.set(Mode::Pass);
        }
        let lease = waiting.await.expect("no panic").expect("acquired");
        lease.release().await.expect("released");
        fleet.assert_no_waiters().await;
    }
}

/// Another client holds the lock on all nodes except the first one.
///
/// Each attempt locks the first node and releases it, which wakes the other waiting process. Without pauses, the two
/// processes would wake each other all the time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_processes_do_not_wake_each_other_without_a_pause() {
    let fleet = Fleet::start(3);
    let waiters = [fleet.patient_manager().await, fleet.patient_manager().await];
    occupy(&fleet, "k", "60000");
    let mut waiting = JoinSet::new();
    for locks in &waiters {
        waiting.spawn(locks.lock("k").ttl(TTL).wait_forever().acquire());
    }
    eventually(DEADLINE, "a process waits", || {
        fleet.nodes_with_waiters() == 1
    })
    .await;
    let mut servers = fleet.servers().iter();
    let first = servers.find(|server| server.exists("{k}:lock-waits"));
    let first = first.expect("a node with a waiting mark");
    first.reset_command_stats();
    let started = Instant::now();
    let _: u64 = first.command(&["DEL", "k"]);
    eventually(DEADLINE, "there are 40 attempts", || {
        let stats = first.command_stats();
        stats.get("del").is_some_and(|releases| *releases >= 40)
    })
    .await;
    // Without pauses, this takes a few milliseconds.
    let elapsed = started.elapsed();
    assert!(elapsed > MAX_PAUSE, "40 attempts in {elapsed:?}");

    delete(&fleet, "k");
    for _ in 0..2 {
        let lease = waiting.join_next().await.expect("a waiting call");
        let lease = lease.expect("no panic").expect("acquired");
        lease.release().await.expect("released");
    }
}

/// A server with many keys deletes expired keys late, and reports them only then.
#[tokio::test]
async fn an_expired_key_is_noticed_in_time_on_a_server_with_many_keys() {
    let fleet = Fleet::start(1);
    let server = &fleet.servers()[0];
    for part in 0..5 {
        let fill =
            "for i = 1, 1000 do redis.call('SET', ARGV[1] .. ':' .. i, '', 'PX', 3600000) end";
        let _: () = server.command(&["EVAL", fill, "0", &format!("other:{part}")]);
    }
    let locks = fleet.patient_manager().await;
    for _ in 0..3 {
        let started = Instant::now();
        occupy(&fleet, "k", "700");
        let request = locks.lock("k").ttl(TTL).wait(DEADLINE);
        let lease = request.acquire().await.expect("acquired");
        let waited = started.elapsed();
        let limit = Duration::from_millis(700) + MAX_PAUSE * 8;
        assert!(waited < limit, "{waited:?}");
        lease.release().await.expect("released");
    }
}

/// A waiting call of the same process knows the remaining time of the first holder. It is wrong for the second one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn busy_reports_the_remaining_time_of_the_current_holder() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    occupy(&fleet, "k", "3600000");
    let waiting = tokio::spawn(locks.lock("k").ttl(TTL).wait_forever().acquire());
    eventually(DEADLINE, "a process waits", || {
        fleet.nodes_with_waiters() == 1
    })
    .await;
    occupy(&fleet, "k", "600000");
    let remaining = Duration::from_mins(10);
    eventually_async(DEADLINE, "the new time is reported", || async {
        match locks.lock("k").ttl(TTL).acquire().await {
            Err(LockError::Busy { retry_after, .. }) if retry_after <= remaining => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    waiting.abort();
}

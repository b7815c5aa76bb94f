//! Connections to single servers: broken ones are replaced, and servers that cannot be used are refused.

use super::{TTL, manager};

use lock_tests::{
    DEADLINE, Disk, Fleet, Mode, RedisServer, cycle, eventually, eventually_async, patient_builder,
    ready,
};
use std::io::Write;
use std::net::TcpListener;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

#[tokio::test]
async fn a_restarted_node_is_used_again() {
    let fleet = Fleet::start(1);
    let locks = fleet.manager();
    cycle(&locks, "before", TTL).await;
    for _ in 0..3 {
        fleet.servers()[0].kill();
        let error = locks
            .lock("k")
            .ttl(TTL)
            .acquire()
            .await
            .expect_err("the node is down");
        assert!(error.is_outage(), "{error}");
        fleet.servers()[0].restart(Disk::Lose).await;
        let lease = locks
            .lock("k")
            .ttl(TTL)
            .wait(DEADLINE)
            .acquire()
            .await
            .expect("the node is back");
        lease.release().await.expect("released");
    }
}

/// Some routers drop idle connections silently. A job that runs once an hour must not fail because of that.
#[tokio::test]
async fn dead_idle_connections_are_replaced_before_the_next_request() {
    let fleet = Fleet::start(3).behind_proxies();
    let locks = fleet
        .builder()
        .node_timeout(Duration::from_millis(500))
        .build()
        .unwrap();
    cycle(&locks, "before", TTL).await;
    let connections = || fleet.proxies().iter().map(lock_tests::Proxy::connections);
    let before: Vec<_> = connections().collect();
    for proxy in fleet.proxies() {
        proxy.set(Mode::Blackhole);
    }
    eventually(DEADLINE, "all connections are replaced", || {
        connections()
            .zip(&before)
            .all(|(now, before)| now > *before)
    })
    .await;
}

/// The client has to buffer an incomplete answer. A limit protects its memory.
#[tokio::test]
async fn an_endless_answer_closes_the_connection() {
    const LIMIT: usize = 1 << 26;
    for (start, rest) in [
        ("+", "a"),
        ("$536870912\r\n", "a"),
        ("*2147483647\r\n", ":1\r\n"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port");
        let address = listener.local_addr().expect("a bound port");
        let server = std::thread::spawn(move || {
            let (mut client, _) = listener.accept().expect("the manager connects");
            let text = rest.repeat(1 << 16);
            let mut sent = client.write(start.as_bytes()).unwrap_or(0);
            while sent < LIMIT
                && let Ok(more) = client.write(text.as_bytes())
            {
                sent += more;
            }
            sent
        });
        // The timeout is much longer than the answer takes.
        let locks = manager(format!("redis://{address}"), Duration::from_secs(10));
        let error = locks.lock("k").ttl(TTL).acquire().await;
        let error = error.expect_err("not Redis").to_string();
        assert!(
            error.contains("the answer is not from a Redis server"),
            "{error}"
        );
        let sent = server.join().expect("no panic");
        assert!(sent < LIMIT, "{start:?}: {sent} bytes were read");
    }
}

/// Such a user could acquire locks, but not release them.
#[tokio::test]
async fn a_user_without_permission_for_evalsha_is_refused() {
    let server = RedisServer::options().user("locks", "pw").start();
    server.command::<()>(&["ACL", "SETUSER", "locks", "-evalsha"]);
    let url = format!("redis://locks:pw@{}", server.name());
    let locks = manager(url, Duration::from_secs(1));
    let error = locks.lock("k").ttl(TTL).acquire().await;
    let error = error.expect_err("a lock could not be released").to_string();
    assert!(error.contains("NOPERM"), "{error}");
    assert!(error.contains("evalsha"), "{error}");
    assert!(!server.exists("k"));
}

#[tokio::test]
async fn a_silent_node_gets_few_requests() {
    let fleet = Fleet::start(3).behind_proxies();
    fleet.bootstrap().await;
    let locks = fleet
        .builder()
        .node_timeout(Duration::from_millis(500))
        .build()
        .unwrap();
    cycle(&locks, "before", TTL).await;
    fleet.proxies()[0].set(Mode::HoldAnswers);
    let silent = &fleet.servers()[0];
    eventually_async(DEADLINE, "the manager notices the silence", || async {
        silent.reset_command_stats();
        for _ in 0..10 {
            cycle(&locks, "noticed", TTL).await;
        }
        !silent.command_stats().contains_key("set")
    })
    .await;
    silent.reset_command_stats();
    for round in 0..200 {
        cycle(&locks, &format!("k{round}"), TTL).await;
    }
    let requests = silent.command_stats().get("set").copied().unwrap_or(0);
    assert!(requests < 100, "{requests} requests for 200 locks");
}

/// Two nodes have no memory left, one has a lock of a dead client, and all answer slowly.
#[tokio::test]
async fn an_acquire_without_a_possible_majority_returns_in_time() {
    let full = || RedisServer::options().argument("--maxmemory", "1");
    let usable = RedisServer::options;
    let fleet = Fleet::of([full(), full(), usable(), usable(), usable()]).behind_proxies();
    // The full servers cannot store that they have voted. So all servers have to be older than `max_ttl`.
    let node_timeout = Duration::from_millis(200);
    let locks = fleet
        .builder()
        .max_ttl(Duration::from_millis(500))
        .node_timeout(node_timeout)
        .build()
        .unwrap();
    ready(&locks).await;
    eventually(DEADLINE, "the servers are older than max_ttl", || {
        fleet.servers().iter().all(|server| {
            let info: String = server.command(&["INFO", "server"]);
            let uptime = info
                .lines()
                .find_map(|line| line.strip_prefix("uptime_in_seconds:"));
            uptime.and_then(|uptime| uptime.trim().parse::<u64>().ok()) > Some(1)
        })
    })
    .await;
    let _: String = fleet.servers()[2].command(&["SET", "k", "a dead client", "PX", "60000"]);
    for proxy in fleet.proxies() {
        let delay = Duration::from_millis(20);
        proxy.set(Mode::Delay {
            requests: delay,
            answers: delay,
        });
    }
    for _ in 0..3 {
        let started = Instant::now();
        let ttl = Duration::from_millis(400);
        locks
            .lock("k")
            .ttl(ttl)
            .acquire()
            .await
            .expect_err("only two of five nodes can grant it");
        let elapsed = started.elapsed();
        assert!(
            elapsed < node_timeout * 12 + Duration::from_secs(1),
            "{elapsed:?}"
        );
    }
}

mod heavy {
    use super::*;

    /// The calls wait in a queue of this process. That time does not count as silence of the nodes.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn thousands_of_concurrent_calls_are_not_an_outage() {
        const CALLS: usize = 8_000;
        let fleet = Fleet::start(5);
        fleet.bootstrap().await;
        // The timeout is shorter than all calls together take, but much longer than one request takes.
        let locks = fleet
            .builder()
            .node_timeout(Duration::from_secs(1))
            .build()
            .unwrap();
        ready(&locks).await;
        let mut calls = JoinSet::new();
        for call in 0..CALLS {
            let locks = locks.clone();
            calls.spawn(async move {
                let lease = locks.lock(format!("k{call}")).ttl(TTL).acquire().await?;
                drop(lease);
                Ok::<_, lock_runtime::LockError>(())
            });
        }
        for outcome in calls.join_all().await {
            outcome.unwrap_or_else(|error| panic!("{error}"));
        }
        assert_eq!(locks.stats().no_quorum, 0);
        fleet.assert_no_keys("*").await;
    }
}

/// It could grant locks, but neither renew nor release them.
#[tokio::test]
async fn a_server_that_cannot_run_scripts_is_refused() {
    for command in ["EVALSHA", "EVAL"] {
        let server = RedisServer::options().without(command).start();
        let locks = manager(server.url(), Duration::from_secs(1));
        let error = locks.lock("k").ttl(TTL).acquire().await;
        let error = error.expect_err("a lock could not be released").to_string();
        assert!(
            error.contains("it cannot run scripts"),
            "{command}: {error}"
        );
        assert_eq!(server.command::<u64>(&["DBSIZE"]), 0, "{command}");
        let report = locks.check().await.to_string();
        assert!(report.contains("EVAL and EVALSHA"), "{report}");
    }
}

#[tokio::test]
async fn a_server_without_hello_and_client_can_be_used() {
    let server = RedisServer::options()
        .without("HELLO")
        .without("CLIENT")
        .start();
    let locks = patient_builder().node(server.url()).build().unwrap();
    cycle(&locks, "k", TTL).await;
}

/// Each optional command answers with an error. The answers of the next commands must still be read.
#[tokio::test]
async fn a_replica_without_hello_is_refused() {
    let options = || RedisServer::options().without("HELLO");
    let primary = options().start();
    let replica = options().replica_of(&primary).start();
    replica.follows(&primary).await;
    let locks = patient_builder().node(replica.url()).build().unwrap();
    let error = locks.lock("k").ttl(TTL).acquire().await;
    let error = error.expect_err("a replica has no vote").to_string();
    assert!(error.contains("replica"), "{error}");
}

//! A replica whose responses arrive after `node_timeout` must not keep taking locks that it cannot use.

use lock_runtime::{LockManager, LockRequest};
use lock_tests::{DEADLINE, Fleet, Mode, RedisServer, eventually_async, ready};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);

const LATE: Mode = Mode::Delay {
    requests: Duration::ZERO,
    answers: Duration::from_millis(3500),
};

const KINDS: [fn(&LockManager) -> LockRequest; 4] = [
    |locks| locks.lock("plain"),
    |locks| locks.lock("semaphore").permits(2),
    |locks| locks.lock_all(["one", "two"]),
    |locks| locks.lock("fenced").fenced(true),
];

fn calls(server: &RedisServer, command: &str) -> u64 {
    server.command_stats().get(command).copied().unwrap_or(0)
}

/// The last node is always up. `modes` has the fault of each node.
async fn takes_no_lock_until_it_recovers(modes: &[Mode]) {
    let fleet = Fleet::start(modes.len()).behind_proxies();
    fleet.bootstrap().await;
    let locks = fleet.builder().node_timeout(TIMEOUT).build().unwrap();
    // `ready` only waits for a majority. A node that finished its handshake later would get a `SET` of its voting record.
    eventually_async(DEADLINE, "a lock reaches every node", || async {
        let Ok(lease) = locks.lock("everywhere").acquire().await else {
            return false;
        };
        let nodes = fleet.nodes_with("everywhere");
        lease.release().await.is_ok() && nodes == modes.len()
    })
    .await;
    for (proxy, mode) in fleet.proxies().iter().zip(modes) {
        proxy.set(mode.clone());
    }
    assert!(locks.lock("first").acquire().await.unwrap_err().is_outage());

    let server = fleet.servers().last().unwrap();
    server.reset_command_stats();
    for kind in KINDS {
        let error = kind(&locks).acquire().await.unwrap_err();
        assert!(
            error.is_outage() && error.to_string().contains("no answer"),
            "{error}"
        );
    }
    let job = locks.lock("job").every(Duration::from_mins(1));
    assert!(
        job.run(|_| async { Ok::<_, ()>(()) })
            .await
            .unwrap_err()
            .is_outage()
    );
    assert_eq!(calls(server, "set"), 0);

    for proxy in fleet.proxies() {
        proxy.set(Mode::Pass);
    }
    // This waits for the responses that the proxies still delay.
    ready(&locks).await;
    let _first = locks.lock("plain").acquire().await.unwrap();
}

#[tokio::test]
async fn with_one_node() {
    takes_no_lock_until_it_recovers(&[LATE]).await;
}

#[tokio::test]
async fn with_three_late_nodes() {
    takes_no_lock_until_it_recovers(&[LATE; 3]).await;
}

#[tokio::test]
async fn with_one_dead_and_one_late_node() {
    takes_no_lock_until_it_recovers(&[Mode::Refuse, LATE, Mode::Pass]).await;
}

#[tokio::test]
async fn a_late_minority_causes_no_probe() {
    let fleet = Fleet::start(3).behind_proxies();
    fleet.bootstrap().await;
    let locks = fleet.builder().node_timeout(TIMEOUT).build().unwrap();
    ready(&locks).await;
    // A split vote waits for the third node, so that node has timed out when the call returns.
    fleet.servers()[1].command::<()>(&["SET", "split", "another client"]);
    fleet.proxies()[0].set(LATE);
    locks.lock("split").acquire().await.unwrap_err();
    let _held = locks.lock("before").acquire().await.unwrap();
    let server = &fleet.servers()[2];
    let probes =
        || calls(server, "get").saturating_sub(calls(server, "evalsha") + calls(server, "eval"));
    server.reset_command_stats();
    let _held = locks.lock("k").acquire().await.unwrap();
    assert_eq!(probes(), 0);
}

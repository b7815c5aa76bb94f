//! A server that is behind gets no requests that would only lengthen its queue.

use lock_tests::{DEADLINE, Fleet, Mode, RedisServer, eventually, eventually_async, ready};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Longer than the timeout, but too short for the connection to count as silent.
const LATE: Mode = Mode::Delay {
    requests: Duration::ZERO,
    answers: Duration::from_millis(3500),
};

fn releases(server: &RedisServer) -> u64 {
    let stats = server.command_stats();
    let commands = ["eval", "evalsha", "delex", "delifeq"];
    commands.iter().filter_map(|name| stats.get(*name)).sum()
}

#[tokio::test]
async fn a_release_whose_response_is_late_is_sent_once() {
    let fleet = Fleet::start(1).behind_proxies();
    fleet.bootstrap().await;
    let locks = fleet.builder().node_timeout(TIMEOUT).build().unwrap();
    ready(&locks).await;
    let server = &fleet.servers()[0];
    let lease = locks.lock("k").acquire().await.unwrap();
    server.reset_command_stats();
    fleet.proxies()[0].set(LATE);
    lease.release().await.unwrap_err();
    eventually_async(DEADLINE, "the late response ends the retry", || async {
        locks.shutdown(Duration::ZERO).await.left == 0
    })
    .await;
    assert_eq!(releases(server), 1);
}

#[tokio::test]
async fn a_repeated_handshake_gets_more_time() {
    let fleet = Fleet::start(1).behind_proxies();
    fleet.bootstrap().await;
    fleet.servers()[0].reset_command_stats();
    // The first handshake has 4 s.
    fleet.proxies()[0].set(Mode::Delay {
        requests: Duration::ZERO,
        answers: Duration::from_millis(4500),
    });
    let builder = fleet.builder().node_timeout(Duration::from_secs(1));
    let locks = builder.build().unwrap();
    let server = &fleet.servers()[0];
    eventually_async(DEADLINE * 2, "the manager is connected", || async {
        locks.lock("k").acquire().await.unwrap_err();
        server.command_stats().contains_key("set")
    })
    .await;
}

#[tokio::test]
async fn the_extra_time_ends_with_the_handshake() {
    let fleet = Fleet::start(1).behind_proxies();
    fleet.bootstrap().await;
    let proxy = &fleet.proxies()[0];
    proxy.set(Mode::Blackhole);
    let before = proxy.connections();
    let builder = fleet.builder().node_timeout(Duration::from_secs(1));
    let locks = builder.build().unwrap();
    eventually(DEADLINE, "the handshake is repeated", || {
        proxy.connections() > before + 1
    })
    .await;
    proxy.set(Mode::Pass);
    ready(&locks).await;

    let before = proxy.connections();
    proxy.drop_state();
    locks.lock("k").acquire().await.unwrap_err();
    // The connection has 4 s left, and would have 8 s with the handshake's extra time.
    let limit = Duration::from_millis(7500);
    eventually(limit, "the silent connection is replaced", || {
        proxy.connections() > before
    })
    .await;
}

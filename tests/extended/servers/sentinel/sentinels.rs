//! Sentinels that are down, do not answer, or have not noticed a failover.

use super::failover::refusal;
use super::{TTL, manager};
use lock_runtime::LockManager;
use lock_tests::{
    DEADLINE, Disk, FakeSentinel, Mode, Proxy, RedisServer, SentinelDeployment, acl, cycle,
    eventually, eventually_async, ready, stays,
};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

#[tokio::test]
async fn one_running_sentinel_is_enough() {
    let watched = SentinelDeployment::options().replicas(0).start().await;
    let [first, second, _] = watched.sentinels() else {
        panic!("there are not three sentinels")
    };
    first.kill();
    second.kill();
    let locks = manager(watched.url(watched.group()));
    ready(&locks).await;
    cycle(&locks, "k", TTL).await;
}

#[tokio::test]
async fn without_sentinels_connected_managers_keep_working_and_new_ones_wait() {
    let watched = SentinelDeployment::options().replicas(0).start().await;
    let group = watched.group();
    let connected = manager(watched.url(group));
    ready(&connected).await;
    watched.sentinels().iter().for_each(RedisServer::kill);
    let new = manager(watched.url(group));
    let message = refusal(&new).await;
    assert!(
        message.contains("no sentinel named the primary"),
        "{message}"
    );
    for sentinel in watched.sentinels() {
        assert!(
            message.contains(&format!("{}: no connection", sentinel.name())),
            "{message}"
        );
    }
    // This is longer than the manager relies on an answer of a sentinel.
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(7) {
        cycle(&connected, "k", TTL).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    watched.sentinels()[1].restart(Disk::Keep).await;
    ready(&new).await;
    cycle(&new, "k", TTL).await;
}

#[tokio::test]
async fn an_unknown_group_is_reported() {
    let watched = SentinelDeployment::options().replicas(0).start().await;
    let url = watched.url(watched.group()).replace("group-0", "group-x");
    let message = refusal(&manager(url)).await;
    assert!(
        message.contains("ERR No such master with that name"),
        "{message}"
    );
    assert!(
        message.contains(&watched.sentinels()[2].name()),
        "{message}"
    );
}

#[tokio::test]
async fn a_server_that_is_not_a_sentinel_is_reported() {
    let watched = SentinelDeployment::options().replicas(0).start().await;
    let group = watched.group();
    let server = group.servers()[0].name();
    let message = refusal(&manager(watched.url_by(&[server], group))).await;
    // Redis 6.2 uses other quotation marks.
    let message = message.replace('`', "'");
    assert!(
        message.contains("ERR unknown command 'SENTINEL'"),
        "{message}"
    );
}

/// Two independent servers, and three sentinels that name the first one as the primary.
fn start_fake_sentinels() -> ([RedisServer; 2], [FakeSentinel; 3], LockManager) {
    let servers = [RedisServer::start(), RedisServer::start()];
    let sentinels = [(); 3].map(|()| FakeSentinel::start(1, &servers[0]));
    let locks = manager(group_url(&sentinels));
    (servers, sentinels, locks)
}

fn group_url(sentinels: &[FakeSentinel]) -> String {
    let hosts: Vec<_> = sentinels.iter().map(FakeSentinel::name).collect();
    format!(
        "redis+sentinel://{}{}/g?replicas=0",
        acl::login(),
        hosts.join(",")
    )
}

/// Waits until locks are acquired on this server. Each call has its own key, because a key may stay on the old primary.
async fn assert_uses(locks: &LockManager, server: &RedisServer) {
    static CALLS: AtomicUsize = AtomicUsize::new(0);
    let key = format!("k{}", CALLS.fetch_add(1, Relaxed));
    eventually_async(DEADLINE, "the manager uses this server", || async {
        let lease = locks.lock(&key).ttl(Duration::from_secs(1));
        let lease = lease.acquire().await.map_err(|error| error.to_string())?;
        let is_here = server.exists(&key);
        lease.release().await.map_err(|error| error.to_string())?;
        is_here
            .then_some(())
            .ok_or_else(|| "the lock is on another server".to_owned())
    })
    .await;
}

#[tokio::test]
async fn a_sentinel_that_missed_a_failover_does_not_bring_back_the_old_primary() {
    let ([old, new], sentinels, locks) = start_fake_sentinels();
    assert_uses(&locks, &old).await;
    sentinels[1].set_primary(2, &new);
    assert_uses(&locks, &new).await;
    // Now only the two sentinels that missed the failover can answer.
    sentinels[1].answers(false);
    let connections = || sentinels[0].connections() + sentinels[2].connections();
    eventually(DEADLINE, "the other sentinels are asked", || {
        connections() > 0
    })
    .await;
    sentinels[2].answers(false);
    new.command::<()>(&["CLIENT", "KILL", "TYPE", "normal"]);
    assert_uses(&locks, &new).await;
    stays(
        Duration::from_secs(7),
        "the old primary is not used",
        || old.clients() == 0,
    )
    .await;
    assert_uses(&locks, &new).await;

    // A majority of the sentinels is always right, for example after an operator has set up the group again.
    sentinels[2].answers(true);
    assert_uses(&locks, &old).await;
}

#[tokio::test]
async fn failovers_leave_no_connections_and_tasks() {
    let ([one, other], sentinels, locks) = start_fake_sentinels();
    assert_uses(&locks, &one).await;
    let tasks = lock_runtime::__private::tasks(&locks);
    for round in 1..=20 {
        let (from, to) = if round % 2 == 0 {
            (&other, &one)
        } else {
            (&one, &other)
        };
        for sentinel in &sentinels {
            sentinel.set_primary(1 + round, to);
        }
        assert_uses(&locks, to).await;
        eventually(DEADLINE, "the old primary has no clients", || {
            from.clients() == 0
        })
        .await;
    }
    assert_eq!(one.clients(), 1);
    for sentinel in &sentinels {
        assert_eq!(sentinel.connections(), 1);
    }
    eventually(DEADLINE, "no task is left", || {
        lock_runtime::__private::tasks(&locks) <= tasks
    })
    .await;
    drop(locks);
    eventually(DEADLINE, "all connections are closed", || {
        let connections = sentinels.iter().map(FakeSentinel::connections);
        connections.sum::<usize>() + one.clients() == 0
    })
    .await;
}

#[tokio::test]
async fn one_answering_sentinel_is_enough_if_the_others_are_silent() {
    let watched = SentinelDeployment::options().replicas(0).start().await;
    let proxies: Vec<_> = watched.sentinels().iter().map(Proxy::start).collect();
    let names: Vec<_> = proxies.iter().map(Proxy::name).collect();
    proxies[0].set(Mode::Blackhole);
    proxies[1].set(Mode::Blackhole);
    let locks = manager(watched.url_by(&names, watched.group()));
    ready(&locks).await;
    cycle(&locks, "k", TTL).await;
    proxies[2].set(Mode::Blackhole);
    let new = manager(watched.url_by(&names, watched.group()));
    let message = refusal(&new).await;
    assert!(message.contains("no answer in 1s"), "{message}");
    proxies[0].set(Mode::Pass);
    ready(&new).await;
}

//! A primary dies or stops answering, and a replica takes its place. Held locks survive, and waiting calls still get
//! the lock.

use super::TTL;
use lock_runtime::{LockError, LockManager, NodeSpec};
use lock_tests::{Cluster, DEADLINE, Disk, RedisServer, eventually, eventually_async, ready};
use std::time::Duration;
use tokio::time::timeout;

/// The cluster replaces a primary that has not answered for this time.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// The longest time that a failover takes on a busy machine.
const LONG: Duration = Duration::from_mins(1);

async fn cluster_with_replicas() -> Cluster {
    Cluster::options()
        .replicas(1)
        .node_timeout(NODE_TIMEOUT)
        .start()
        .await
}

/// Waits until the primary and its replica have the key.
async fn assert_replicated(cluster: &Cluster, key: &str) {
    eventually(DEADLINE, "the key is replicated", || {
        let servers = cluster
            .running()
            .filter(|server| server.keys("*").iter().any(|other| other == key));
        servers.count() == 2
    })
    .await;
}

#[tokio::test]
async fn a_failover_restores_a_missing_lock_before_its_renewal_is_due() {
    let cluster = cluster_with_replicas().await;
    let long = Duration::from_hours(1);
    let locks = cluster.builder().max_ttl(long).build().expect("valid");
    ready(&locks).await;
    let lease = locks.lock("k").ttl(long).acquire().await.expect("free");
    assert_replicated(&cluster, "k").await;
    let slot = cluster.slot("k");
    let old = cluster.owner(slot);
    let is_stored = || cluster.running().any(|it| !it.keys("k").is_empty());
    let _: u64 = old.command(&["DEL", "k"]);
    eventually(DEADLINE, "it is deleted", || !is_stored()).await;

    old.kill();
    cluster.failed_over(slot, old).await;
    eventually(LONG, "it is restored", is_stored).await;
    assert!(!lease.is_lost());
}

#[derive(Clone, Copy, Debug)]
enum Failure {
    Killed,
    Paused,
}

async fn assert_held_lock_survives(failure: Failure) {
    let cluster = cluster_with_replicas().await;
    let (locks, rival) = (cluster.manager().await, cluster.manager().await);
    let lease = locks.lock("k").ttl(TTL).fenced(true).acquire().await;
    let lease = lease.expect("free");
    assert_replicated(&cluster, "k").await;
    assert_replicated(&cluster, "{k}:fence").await;
    let slot = cluster.slot("k");
    let old = cluster.owner(slot);
    match failure {
        Failure::Killed => old.kill(),
        Failure::Paused => old.pause(),
    }
    cluster.failed_over(slot, old).await;

    eventually_async(LONG, "the lease is renewed", || lease.extend()).await;
    eventually_async(LONG, "the lock is busy for others", || async {
        let busy = rival.lock("k").ttl(TTL).acquire().await;
        let error = busy.expect_err("held");
        if error.is_busy() { Ok(()) } else { Err(error) }
    })
    .await;
    assert!(!lease.is_lost());
    let first = lease.fence().expect("it is fenced");
    lease.release().await.expect("held");
    let next = rival.lock("k").ttl(TTL).fenced(true).acquire().await;
    let next = next.expect("free");
    assert!(
        next.fence().expect("it is fenced") > first,
        "{} after {first}",
        next.fence().expect("it is fenced")
    );

    // The old primary returns as a replica.
    match failure {
        Failure::Killed => old.restart(Disk::Keep).await,
        Failure::Paused => old.resume(),
    }
    eventually(LONG, "the old primary is a replica", || !old.is_primary()).await;
    cluster.settled().await;
    next.extend().await.expect("held");
    next.release().await.expect("held");
    cluster.assert_no_keys("k").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_lock_survives_if_its_primary_dies() {
    assert_held_lock_survives(Failure::Killed).await;
}

/// All connections to the paused primary stay open.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_lock_survives_if_its_primary_stops_answering() {
    assert_held_lock_survives(Failure::Paused).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_call_gets_the_lock_from_the_new_primary() {
    let cluster = cluster_with_replicas().await;
    let (holder, waiter) = (cluster.manager().await, cluster.manager().await);
    let slot = cluster.slot("k");
    let old = cluster.owner(slot);
    let held = holder.lock("k").ttl(TTL).acquire().await.expect("free");
    assert_replicated(&cluster, "k").await;
    let waiting = tokio::spawn(waiter.lock("k").ttl(TTL).wait(LONG * 2).acquire());
    eventually(DEADLINE, "the call waits", || {
        cluster.nodes_with_waiters() == 1
    })
    .await;
    old.kill();
    cluster.failed_over(slot, old).await;
    let new = cluster.owner(slot);
    eventually(LONG, "the call waits on the new primary", || {
        new.exists("{k}:lock-waits")
    })
    .await;
    held.release().await.expect("held");
    let lease = timeout(DEADLINE, waiting).await.expect("woken");
    let lease = lease.expect("no panic").expect("released");
    lease.release().await.expect("held");
    cluster.assert_no_waiters().await;
    cluster.assert_no_keys("k").await;
}

/// Without an answer of the replica, the lock is refused and released.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_replicas_a_granted_lock_is_on_the_promoted_replica() {
    let cluster = cluster_with_replicas().await;
    let node = || NodeSpec::from(cluster.url()).replicas(1);
    let builder = || {
        LockManager::builder()
            .prefix("")
            .node(node())
            .node_timeout(NODE_TIMEOUT * 3)
    };
    let (locks, rival) = (
        builder().build().expect("a valid configuration"),
        builder().build().expect("a valid configuration"),
    );
    ready(&locks).await;
    let slot = cluster.slot("k");
    let old = cluster.owner(slot);
    let all = cluster.servers()[3..].iter();
    let replicas: Vec<_> = all.filter(|server| !server.owns(slot)).collect();
    for server in &replicas {
        server.pause();
    }
    let refused = locks.lock("k").ttl(TTL).acquire().await;
    let error = refused.expect_err("the replica cannot confirm it");
    assert!(error.is_outage(), "{error}");
    assert!(error.to_string().contains("replica"), "{error}");
    for server in &replicas {
        server.resume();
    }
    cluster.settled().await;

    let lease = locks.lock("k").ttl(TTL).wait(LONG).acquire().await;
    let lease = lease.expect("the replica confirms it");
    old.kill();
    cluster.failed_over(slot, old).await;
    let new = cluster.owner(slot);
    assert!(new.exists("k"), "a granted lock was lost");
    let busy = rival.lock("k").ttl(TTL).acquire().await;
    let error = busy.expect_err("held");
    // The new primary has no replica, so it would refuse a free lock too. But this lock is still held, and that is
    // reported.
    assert!(error.is_busy(), "{error}");
    lease.release().await.expect("held");
    cluster.assert_no_keys("k").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn there_is_one_connection_to_each_primary_after_a_failover() {
    let cluster = cluster_with_replicas().await;
    let clients = || {
        let clients = |server: &RedisServer| {
            let list: String = server.command(&["CLIENT", "LIST", "TYPE", "NORMAL"]);
            // The connection of this command does not count.
            list.lines().count() - 1
        };
        cluster
            .running()
            .map(|server| (server.is_primary(), clients(server)))
            .collect::<Vec<_>>()
    };
    let locks = cluster.manager().await;
    let old = cluster.owner_of("k");
    let slot = cluster.slot("k");
    old.kill();
    cluster.failed_over(slot, old).await;
    old.restart(Disk::Keep).await;
    cluster.settled().await;
    eventually(
        LONG,
        "there is one connection to each primary, and none to replicas",
        || {
            let clients = clients();
            let is_good = clients
                .iter()
                .all(|(primary, count)| *count == usize::from(*primary));
            if is_good {
                Ok(())
            } else {
                Err(format!("{clients:?}"))
            }
        },
    )
    .await;
    let lease = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    lease.release().await.expect("held");
}

/// This requires `cluster-require-full-coverage no`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn if_a_primary_is_down_keys_of_the_other_primaries_can_be_locked() {
    let options = Cluster::options().node_timeout(NODE_TIMEOUT);
    let options = options.server(|server| server.argument("--cluster-require-full-coverage", "no"));
    let cluster = options.start().await;
    let locks = cluster.manager().await;
    let keys = cluster.key_on_each("k");
    let try_lock = async |locks: &LockManager, key: &str| {
        let lease = locks.lock(key).ttl(TTL).acquire().await?;
        lease.release().await.expect("held");
        Ok::<_, LockError>(())
    };
    cluster.servers()[0].kill();
    for (index, key) in keys.iter().enumerate() {
        match try_lock(&locks, key).await {
            Ok(()) => assert_ne!(index, 0, "its server is down"),
            Err(error) => assert!(index == 0 && error.is_outage(), "{key}: {error}"),
        }
    }
    // A manager is ready if most slots have an owner. Here, these are two of three.
    eventually_async(DEADLINE, "the manager is ready", || locks.ready()).await;
    let all = locks.lock_all(&keys).ttl(TTL).acquire().await;
    let error = all.expect_err("one key has no server");
    assert!(error.is_outage(), "{error}");
    // A short wait ends with a second attempt directly after the first one. The keys of the first attempt must not look
    // like another holder.
    for round in 0..2 {
        let all = locks
            .lock_all(&keys)
            .ttl(TTL)
            .wait(Duration::from_millis(1));
        let error = all.acquire().await.expect_err("one key has no server");
        assert!(error.is_outage() && !error.is_busy(), "{round}: {error}");
    }
    for key in &keys[1..] {
        eventually_async(DEADLINE, "the other keys are free", || {
            try_lock(&locks, key)
        })
        .await;
    }
    cluster.servers()[1].kill();
    eventually_async(DEADLINE, "the manager is not ready", || async {
        !locks.ready().await
    })
    .await;
    for server in &cluster.servers()[..2] {
        server.restart(Disk::Keep).await;
    }
    cluster.settled().await;
    for key in &keys {
        eventually_async(DEADLINE, "all keys can be locked again", || {
            try_lock(&locks, key)
        })
        .await;
    }
    assert!(locks.ready().await);
}

#[tokio::test]
async fn a_running_process_uses_a_promoted_replica_that_evicts_and_check_reports_it_earlier() {
    lock_tests::logs::capture();
    let options = Cluster::options().replicas(1).node_timeout(NODE_TIMEOUT);
    let cluster = options
        .server(|it| it.also_permitted("+config|get"))
        .start()
        .await;
    let locks = cluster.manager().await;
    let replicas: Vec<_> = cluster.running().filter(|it| !it.is_primary()).collect();
    for replica in &replicas {
        replica.set_config("maxmemory", "64mb");
        replica.set_config("maxmemory-policy", "allkeys-lru");
    }
    eventually_async(DEADLINE, "check names each replica", || async {
        let report = cluster.manager().await.check().await;
        let text = report.to_string();
        let is_named = |it: &&RedisServer| text.contains(&format!("replica {} evicts", it.name()));
        !report.is_safe() && replicas.iter().all(is_named)
    })
    .await;

    let slot = cluster.slot("k");
    let old = cluster.owner(slot);
    old.kill();
    cluster.failed_over(slot, old).await;

    eventually_async(LONG, "the lock works", || {
        crate::servers::try_cycle(&locks, "k")
    })
    .await;
    eventually(DEADLINE, "it logs an error", || {
        lock_tests::logs::captured().contains("ERROR message=lock node has become unsafe")
    })
    .await;
    super::assert_refused(&cluster.builder().build().unwrap(), "evicts keys").await;
}

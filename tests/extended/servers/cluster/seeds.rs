//! A cluster is found through any server that its URL names.

use super::{TTL, assert_refused};
use lock_runtime::{LockError, LockManager};
use lock_tests::{Cluster, DEADLINE, Disk, RedisServer, cycle, eventually_async, ready};
use std::time::Duration;

const NODE_TIMEOUT: Duration = Duration::from_secs(1);

fn manager(url: &str) -> LockManager {
    let replicas = usize::from(url.contains("replicas=1"));
    super::manager(
        lock_runtime::NodeSpec::from(url).replicas(replicas),
        NODE_TIMEOUT,
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_running_server_is_enough() {
    let cluster = Cluster::start().await;
    let down = RedisServer::start();
    down.kill();
    let name = cluster.servers()[1].name();
    for url in [
        format!("redis+cluster://{},{name}", down.name()),
        format!("redis+cluster://{name},{}", down.name()),
        format!("redis+cluster://{name}"),
    ] {
        let locks = manager(&url);
        for key in cluster.key_on_each("k") {
            cycle(&locks, &key, TTL).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_starts_later_than_the_manager_is_found() {
    let cluster = Cluster::start().await;
    cluster.servers().iter().for_each(RedisServer::kill);
    let locks = manager(&cluster.url());
    assert_refused(&locks, "no connection").await;
    assert!(!locks.ready().await);
    let waiting = locks.lock("k").ttl(TTL).wait(TTL).acquire();
    let waiting = tokio::spawn(waiting);
    for server in cluster.servers() {
        server.restart(Disk::Keep).await;
    }
    cluster.settled().await;
    let lease = waiting.await.expect("no panic").expect("the servers run");
    lease.release().await.expect("held");
    ready(&locks).await;
}

/// The URL names only the primary that dies.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promoted_replica_is_found_even_if_the_url_does_not_name_it() {
    let options = Cluster::options().primaries(3).replicas(1);
    let cluster = options.node_timeout(NODE_TIMEOUT).start().await;
    let key = &cluster.key_on_each("k")[0];
    let slot = cluster.slot(key);
    let old = cluster.owner(slot);
    let locks = manager(&format!("redis+cluster://{}", old.name()));
    cycle(&locks, key, TTL).await;
    old.kill();
    cluster.failed_over(slot, old).await;
    eventually_async(DEADLINE, "the promoted replica grants locks", || async {
        locks
            .lock(&**key)
            .ttl(TTL)
            .acquire()
            .await?
            .release()
            .await
            .expect("held");
        Ok::<_, LockError>(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_cluster_is_used_again() {
    let cluster = Cluster::start().await;
    let locks = cluster.manager().await;
    for _ in 0..2 {
        cluster.servers().iter().for_each(RedisServer::kill);
        for server in cluster.servers() {
            server.restart(Disk::Keep).await;
        }
        cluster.settled().await;
        for key in cluster.key_on_each("k") {
            cycle(&locks, &key, TTL).await;
        }
    }
}

/// Such a server does not know its own address, because no other server has connected to it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_of_one_server_is_reached_at_the_address_in_the_url() {
    let cluster = Cluster::options().primaries(1).start().await;
    let locks = cluster.manager().await;
    cycle(&locks, "k", TTL).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_announced_address_without_a_server_is_reported() {
    let options = Cluster::options().primaries(1);
    // No server listens at this address.
    let options = options.server(|server| server.argument("--cluster-announce-ip", "127.0.0.2"));
    let cluster = options.start().await;
    let locks = manager(&cluster.url());
    let port = cluster.servers()[0].port();
    assert_refused(
        &locks,
        &format!("127.0.0.2:{port}, as the cluster announces it: no connection"),
    )
    .await;
    assert!(!locks.ready().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_password_is_reported_but_not_shown() {
    let options = Cluster::options().primaries(1);
    let cluster = options
        .server(|server| server.password("s3cret"))
        .start()
        .await;
    cycle(&cluster.manager().await, "k", TTL).await;
    let name = cluster.servers()[0].name();
    let without = manager(&format!("redis+cluster://{name}"));
    assert_refused(&without, "NOAUTH").await;
    let wrong = manager(&format!("redis+cluster://:hunter2@{name}"));
    assert_refused(&wrong, "WRONGPASS").await;
    let error = wrong.lock("k").ttl(TTL).acquire().await;
    let error = error.expect_err("wrong password");
    assert!(!error.to_string().contains("hunter2"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slot_without_an_owner_is_an_outage() {
    let cluster = Cluster::start().await;
    let locks = cluster.manager().await;
    let slot = cluster.slot("k");
    let other = cluster.another("k");
    let number = slot.to_string();
    for server in cluster.servers() {
        server.set_config("cluster-require-full-coverage", "no");
        server.command::<()>(&["CLUSTER", "DELSLOTS", &number]);
    }
    assert_refused(&locks, "no server of the cluster has slot").await;
    other.command::<()>(&["CLUSTER", "ADDSLOTS", &number]);
    cluster.settled().await;
    cycle(&locks, "k", TTL).await;
}

#[tokio::test]
async fn a_replica_is_enough_as_seed_even_if_replicas_must_confirm() {
    let cluster = Cluster::options().primaries(1).replicas(1).start().await;
    let replica = cluster.servers()[1].name();
    cycle(
        &manager(&format!("redis+cluster://{replica}?replicas=1")),
        "k",
        TTL,
    )
    .await;
}

/// The removed server keeps its connections, and answers `PING`.
#[tokio::test]
async fn a_removed_server_is_left_for_a_seed_or_a_replica() {
    let cluster = Cluster::options().primaries(1).replicas(1).start().await;
    let (old, new) = (&cluster.servers()[0], &cluster.servers()[1]);
    new.follows(old).await;
    eventually_async(DEADLINE, "the replica is announced", || async {
        let slots: Vec<Vec<redis::Value>> = old.command(&["CLUSTER", "SLOTS"]);
        slots[0].len() == 4
    })
    .await;
    let managers = [old, new, old].map(|seed| manager(&format!("redis+cluster://{}", seed.name())));
    for locks in &managers {
        cycle(locks, "k", TTL).await;
    }
    cluster.exchange(0, new).await;
    new.command::<()>(&["CLUSTER", "FORGET", &old.id()]);
    old.command::<()>(&["CLUSTER", "RESET", "SOFT"]);
    for locks in &managers[..2] {
        cycle(locks, "k", TTL).await;
    }
    new.kill();
    assert!(!managers[2].ready().await);
}

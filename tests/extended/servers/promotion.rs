//! A primary with two replicas. If both must confirm a lock, no failover leads to a second holder.

use super::{TTL, manager};
use lock_runtime::admin::FindingKind;
use lock_runtime::{Lease, LockManager};
use lock_tests::sentinel::FAILOVER;
use lock_tests::{Cluster, Disk, RedisServer, SentinelDeployment, eventually, eventually_async};
use std::cell::{Cell, RefCell};
use std::time::Duration;

fn connect(url: &str, replicas: u8) -> LockManager {
    manager(
        lock_runtime::NodeSpec::from(url).replicas(replicas.into()),
        Duration::from_secs(1),
    )
}

async fn take(locks: &LockManager, key: &str) -> Lease {
    locks
        .lock(key)
        .ttl(TTL)
        .extend(false)
        .wait(FAILOVER)
        .acquire()
        .await
        .expect("free")
}

/// Acquires new locks all through the failover. Then another process tries to get each of them.
async fn assert_one_holder(url: &str, failover: impl Future<Output = ()>) {
    // No lock expires, and no renewal restores a lost one.
    let ttl = 10 * TTL;
    let builder = LockManager::builder()
        .prefix("")
        .node(lock_runtime::NodeSpec::from(url).replicas(2));
    let holder = builder
        .max_ttl(ttl)
        .node_timeout(Duration::from_secs(1))
        .build()
        .unwrap();
    let (held, is_over) = (RefCell::new(Vec::new()), Cell::new(false));
    let acquiring = async {
        for key in (0..u32::MAX)
            .take_while(|_| !is_over.get())
            .map(|number| format!("k{number}"))
        {
            if let Ok(lease) = holder.lock(&*key).ttl(ttl).acquire().await {
                held.borrow_mut().push((key, lease));
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let more_locks = async || {
        let before = held.borrow().len();
        eventually(FAILOVER, "locks are granted", || {
            held.borrow().len() > before + 5
        })
        .await;
    };
    tokio::join!(acquiring, async {
        more_locks().await;
        failover.await;
        more_locks().await;
        is_over.set(true);
    });
    let rival = connect(url, 0);
    for (key, _lease) in held.into_inner() {
        eventually_async(FAILOVER, "the lock is busy", || async {
            rival
                .lock(&*key)
                .ttl(TTL)
                .acquire()
                .await
                .expect_err("a second holder")
                .is_busy()
        })
        .await;
    }
}

async fn sentinel() -> SentinelDeployment {
    SentinelDeployment::options()
        .replicas(2)
        .sentinels(1)
        .also_permitted("+config|get")
        .start()
        .await
}

#[tokio::test]
async fn sentinel_planned_failover() {
    let watched = sentinel().await;
    let (group, url) = (watched.group(), watched.url(watched.group()));
    for (replicas, is_unsafe) in [(1, true), (2, false)] {
        let report = connect(&url, replicas).check().await;
        let warns = report
            .findings
            .iter()
            .any(|finding| finding.kind == FindingKind::SomeReplicasNotAsked);
        assert_eq!(warns, is_unsafe, "{report}");
    }
    assert_one_holder(&url, watched.fail_over(group)).await;
}

#[tokio::test]
async fn sentinel_crash() {
    let watched = sentinel().await;
    let (group, old) = (watched.group(), &watched.group().servers()[0]);
    assert_one_holder(&watched.url(group), async {
        old.kill();
        watched.moved_from(group, old).await;
        old.restart(Disk::Lose).await;
    })
    .await;
}

/// The sentinel loses the primary and one replica. Clients on their side still use the old primary.
#[tokio::test]
async fn sentinel_partition() {
    let watched = sentinel().await;
    let (group, old) = (watched.group(), &watched.group().servers()[0]);
    let permit_sentinel = |rules: &[&str]| {
        for server in &group.servers()[..2] {
            server.command::<()>(&[&["ACL", "SETUSER", "default"], rules].concat());
        }
    };
    group.servers()[1].set_config("replica-priority", "0");
    let partition = Box::pin(async {
        permit_sentinel(&["-ping", "-slaveof", "-replicaof"]);
        let new = watched.moved_from(group, old).await;
        let refused = connect(&old.url(), 2).lock("all").ttl(TTL).acquire().await;
        assert!(refused.expect_err("one replica is gone").is_outage());
        let _unsafe = take(&connect(&old.url(), 1), "some").await;
        assert!(!new.exists("some"), "replicas=1 loses this lock");
        permit_sentinel(&["+@all"]);
    });
    assert_one_holder(&watched.url(group), partition).await;
}

async fn cluster() -> Cluster {
    Cluster::options().primaries(1).replicas(2).start().await
}

#[tokio::test]
async fn cluster_planned_failover() {
    let cluster = cluster().await;
    assert_one_holder(&cluster.url(), cluster.exchange(0, &cluster.servers()[1])).await;
}

fn take_over(replica: &RedisServer) {
    replica.command::<()>(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
}

/// As in a partition, the old primary runs, and is not asked.
#[tokio::test]
async fn cluster_takeover() {
    let cluster = cluster().await;
    assert_one_holder(&cluster.url(), async { take_over(&cluster.servers()[1]) }).await;
}

#[tokio::test]
async fn cluster_crash() {
    let cluster = cluster().await;
    assert_one_holder(&cluster.url(), async {
        cluster.servers()[0].kill();
        // There is no other primary that could vote for a replica.
        take_over(&cluster.servers()[1]);
        cluster.servers()[0].restart(Disk::Keep).await;
    })
    .await;
}

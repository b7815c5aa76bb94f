//! Failovers of a Sentinel group that is the only node: locks stay available and exclusive.

use super::{TTL, lock_keys, manager, try_cycle};
use lock_runtime::{LockError, LockManager, NodeSpec};
use lock_tests::sentinel::FAILOVER;
use lock_tests::{
    DEADLINE, Disk, RedisServer, SentinelDeployment, cycle, eventually, eventually_async, ready,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

#[tokio::test]
async fn a_held_lock_and_its_waiters_survive_the_death_of_the_primary() {
    let watched = SentinelDeployment::options().start().await;
    let group = watched.group();
    let old = &group.servers()[0];
    let locks = manager(watched.url(group));
    let request = locks.lock("k").ttl(TTL).wait(DEADLINE);
    let lease = request.acquire().await.expect("free");
    eventually(DEADLINE, "the lock is replicated", || {
        group.servers()[1].exists("k")
    })
    .await;
    let token = old.get("k");

    let mut waiters = JoinSet::new();
    for waiter in 0..3 {
        let locks = manager(watched.url(group));
        waiters.spawn(async move {
            let request = locks.lock("k").ttl(TTL).wait(FAILOVER * 2);
            let lease = request
                .acquire()
                .await
                .unwrap_or_else(|error| panic!("{waiter}: {error}"));
            lease.release().await.expect("released");
        });
    }
    old.kill();
    let new = watched.moved_from(group, old).await;
    assert_eq!(new.get("k"), token, "the lock was replicated");
    // The failover may already have caused a renewal, so make the next one visible.
    let before = 40_000;
    let _: u64 = new.command(&["PEXPIRE", "k", &before.to_string()]);
    eventually_async(
        FAILOVER,
        "the lease is renewed on the promoted replica",
        || async {
            let renewed = lease.extend().await;
            renewed.map_err(|error| error.to_string())
        },
    )
    .await;
    assert!(new.pttl("k") > before, "{} after {before}", new.pttl("k"));
    assert!(!lease.is_lost());
    lease
        .release()
        .await
        .expect("released on the promoted replica");
    waiters.join_all().await;
    assert_eq!(lock_keys(new), [""; 0]);
}

/// The next renewal acquires a missing lock again. If another client has it by then, the lease is lost.
#[tokio::test]
async fn a_lock_that_was_not_replicated_is_restored_or_lost() {
    let watched = SentinelDeployment::options().start().await;
    let group = watched.group();
    let (old, replica) = (&group.servers()[0], &group.servers()[1]);
    let locks = manager(watched.url(group));
    ready(&locks).await;
    replica.follows(old).await;
    // The manager renews as soon as it finds the new primary, so the other client's lock must be there by then.
    let _: () = replica.command(&["CONFIG", "SET", "replica-read-only", "no"]);
    let _: () = replica.command(&["SET", "taken", "another client"]);
    replica.pause();
    let _: u64 = old.command(&["CLIENT", "KILL", "TYPE", "replica"]);
    let acquire = |key: &'static str| locks.lock(key).ttl(TTL).acquire();
    let (restored, lost) = (acquire("free").await, acquire("taken").await);
    let (restored, lost) = (restored.expect("free"), lost.expect("free"));
    old.kill();
    replica.resume();
    let new = watched.moved_from(group, old).await;
    assert_eq!(
        new.get("taken").as_deref(),
        Some("another client"),
        "the locks were replicated, so this tests nothing"
    );

    eventually_async(FAILOVER, "the free lock is restored", || async {
        restored.extend().await.map_err(|error| error.to_string())
    })
    .await;
    assert!(new.exists("free") && !restored.is_lost());
    let refused = lost.extend().await.expect_err("another client has it");
    assert!(lost.is_lost(), "{refused}");
    assert_eq!(new.get("taken").as_deref(), Some("another client"));
    drop(lost);
    restored.release().await.expect("released");
    assert_eq!(lock_keys(new), ["taken"]);
}

#[tokio::test]
async fn a_failover_restores_a_missing_lock_before_its_renewal_is_due() {
    let watched = SentinelDeployment::options().start().await;
    let group = watched.group();
    let (old, replica) = (&group.servers()[0], &group.servers()[1]);
    let long = Duration::from_hours(1);
    let locks = lock_tests::patient_builder().node(watched.url(group));
    let locks = locks.max_ttl(long).build().expect("valid");
    ready(&locks).await;
    replica.follows(old).await;
    let lease = locks.lock("k").ttl(long).acquire().await.expect("free");
    eventually(DEADLINE, "it is replicated", || replica.exists("k")).await;
    let _: u64 = old.command(&["DEL", "k"]);
    eventually(DEADLINE, "it is deleted", || !replica.exists("k")).await;

    old.kill();
    let new = watched.moved_from(group, old).await;
    eventually(FAILOVER, "it is restored", || new.exists("k")).await;
    assert!(!lease.is_lost());
}

#[tokio::test]
async fn a_pause_survives_a_failover_and_is_resumed_on_the_new_primary() {
    let watched = SentinelDeployment::options().start().await;
    let group = watched.group();
    let (old, replica) = (&group.servers()[0], &group.servers()[1]);
    let locks = lock_tests::patient_builder().node(watched.url(group));
    let locks = locks.build().expect("valid");
    ready(&locks).await;
    replica.follows(old).await;
    let lease = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    let hour = Duration::from_hours(1);
    locks.pause("k", hour).await.expect("paused");
    eventually(DEADLINE, "the pause is replicated", || {
        replica.get("k").as_deref() == Some("forced:paused")
    })
    .await;

    old.kill();
    let new = watched.moved_from(group, old).await;
    eventually(FAILOVER, "the holder stops", || lease.is_lost()).await;
    drop(lease);
    eventually_async(FAILOVER, "a caller finds the pause", || async {
        let result = locks.lock("k").ttl(TTL).acquire().await;
        match result.expect_err("it is paused") {
            LockError::Busy { is_paused, .. } if is_paused => Ok(()),
            error => Err(error),
        }
    })
    .await;
    assert!(new.pttl("k") > 3_000_000);

    eventually_async(FAILOVER, "it is resumed", || locks.resume("k")).await;
    assert!((1..=60_000).contains(&new.pttl("k")));
}

#[tokio::test]
async fn a_manual_failover_does_not_end_a_held_lock() {
    let watched = SentinelDeployment::options().start().await;
    let group = watched.group();
    let old = &group.servers()[0];
    let locks = manager(watched.url(group));
    ready(&locks).await;
    let lease = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    group.servers()[1].follows(old).await;
    let token = old.get("k");
    watched.fail_over(group).await;
    let new = watched.moved_from(group, old).await;
    eventually_async(
        DEADLINE,
        "new locks are on the promoted replica",
        || async {
            let other = locks.lock("other").ttl(TTL).acquire().await;
            let other = other.map_err(|error| error.to_string())?;
            let is_on_new = new.exists("other");
            other.release().await.map_err(|error| error.to_string())?;
            is_on_new
                .then_some(())
                .ok_or_else(|| "on the old primary".to_owned())
        },
    )
    .await;
    lease
        .extend()
        .await
        .expect("renewed on the promoted replica");
    assert_eq!(new.get("k"), token);
    lease.release().await.expect("released");
    old.follows(new).await;
    assert_eq!(lock_keys(new), [""; 0]);
}

/// The old primary returns as a replica. From then on, new locks are granted again.
#[tokio::test]
async fn with_replicas_every_granted_lock_is_on_the_promoted_replica() {
    let watched = SentinelDeployment::options().start().await;
    let group = watched.group();
    let old = &group.servers()[0];
    let node = || NodeSpec::from(watched.url(group)).replicas(1);
    let locks = manager(node());
    ready(&locks).await;
    let is_stopped = Arc::new(AtomicBool::new(false));
    let mut tasks = JoinSet::new();
    for task in 0..8 {
        let (locks, is_stopped) = (locks.clone(), Arc::clone(&is_stopped));
        tasks.spawn(async move {
            let mut leases = Vec::new();
            for number in 0.. {
                let key = format!("{task}:{number}");
                let request = locks
                    .lock(&*key)
                    .ttl(TTL)
                    .extend(false)
                    .fenced(number % 2 == 0);
                match request.acquire().await {
                    Ok(lease) => leases.push((key, lease)),
                    Err(error) => assert!(error.is_outage(), "{error}"),
                }
                if is_stopped.load(Ordering::SeqCst) {
                    break;
                }
            }
            leases
        });
    }
    eventually(DEADLINE, "there are enough locks", || {
        lock_keys(old).len() > 300
    })
    .await;
    old.kill();
    is_stopped.store(true, Ordering::SeqCst);
    let leases: Vec<_> = tasks.join_all().await.into_iter().flatten().collect();
    assert!(leases.len() > 100);
    let new = watched.moved_from(group, old).await;
    for (key, _) in &leases {
        assert!(
            new.exists(key),
            "{key} was granted, but is not on the promoted replica"
        );
    }

    // The new primary has no replica yet, so it grants no lock.
    let refused = eventually_async(FAILOVER, "the promoted replica answers", || async {
        let error = locks
            .lock("more")
            .ttl(TTL)
            .acquire()
            .await
            .expect_err("no replica");
        let message = error.to_string();
        message
            .contains("0 of 1 required replicas confirmed it")
            .then_some(error)
    })
    .await;
    assert!(refused.is_outage(), "{refused}");
    let (key, _) = &leases[0];
    let busy = manager(node())
        .lock(&**key)
        .ttl(TTL)
        .wait(DEADLINE / 5)
        .acquire()
        .await;
    assert!(
        busy.as_ref().is_err_and(lock_runtime::LockError::is_busy),
        "{busy:?}"
    );

    old.restart(Disk::Lose).await;
    old.follows(new).await;
    eventually_async(FAILOVER, "locks are granted again", || {
        try_cycle(&locks, "more")
    })
    .await;
    for (key, lease) in leases {
        lease
            .release()
            .await
            .unwrap_or_else(|error| panic!("{key}: {error}"));
    }
    eventually(DEADLINE, "only fencing tokens are left", || {
        lock_keys(new).iter().all(|key| key.ends_with(":fence"))
    })
    .await;
}

#[tokio::test]
async fn locks_are_granted_soon_after_the_failover() {
    let watched = SentinelDeployment::options().start().await;
    let group = watched.group();
    let old = &group.servers()[0];
    let locks = manager(watched.url(group));
    ready(&locks).await;
    let killed = Instant::now();
    old.kill();
    let first = tokio::spawn(first_lock(locks));
    watched.moved_from(group, old).await;
    let failover = killed.elapsed();
    let first = first.await.expect("no panic") - killed;
    println!("failover after {failover:?}, first lock after {first:?}");
    assert!(
        first < failover + Duration::from_secs(5),
        "first lock after {first:?}, failover after {failover:?}"
    );
}

/// Tries until a lock is granted. Returns the time of that moment.
async fn first_lock(locks: LockManager) -> Instant {
    eventually_async(FAILOVER, "a lock is granted", || async {
        let lease = locks.lock("k").ttl(TTL).acquire().await;
        let lease = lease.map_err(|error| error.to_string())?;
        let now = Instant::now();
        lease.release().await.map_err(|error| error.to_string())?;
        Ok::<_, String>(now)
    })
    .await
}

#[tokio::test]
async fn servers_and_sentinels_can_have_different_logins() {
    let options = SentinelDeployment::options().password("s3rver");
    let watched = options.sentinel_login("locks", "s3ntinel").start().await;
    let group = watched.group();
    let old = &group.servers()[0];
    let url = watched.url(group);
    let locks = manager(&url);
    ready(&locks).await;
    cycle(&locks, "before", TTL).await;
    for (url, reason) in [
        (url.replace("s3ntinel", "hunter2"), "WRONGPASS"),
        (
            url.split_once('?').expect("a login").0.to_owned() + "?replicas=0",
            "NOAUTH",
        ),
        (url.replace("s3rver", "hunter2"), "WRONGPASS"),
    ] {
        let error = refusal(&manager(&url)).await;
        assert!(error.contains(reason), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
    old.kill();
    watched.moved_from(group, old).await;
    first_lock(locks).await;
}

/// Returns why no lock is granted. It waits until the reason is more than a missing connection or answer.
pub(super) async fn refusal(locks: &LockManager) -> String {
    eventually_async(DEADLINE, "the reason is known", || async {
        let result = locks.lock("k").ttl(TTL).acquire().await;
        let error = result.expect_err("no node can grant it").to_string();
        if error.contains("not connected yet") || error.contains("not answered yet") {
            Err(error)
        } else {
            Ok(error)
        }
    })
    .await
}

/// The connection stays open. The manager notices the new role in the answers of the server.
#[tokio::test]
async fn a_server_that_becomes_a_replica_grants_no_locks() {
    let (server, other) = (RedisServer::start(), RedisServer::start());
    let locks = manager(server.url());
    cycle(&locks, "k", TTL).await;
    let port = other.port().to_string();
    let _: () = server.command(&["REPLICAOF", "127.0.0.1", &port]);
    eventually_async(DEADLINE, "no lock is granted", || async {
        locks.lock("k").ttl(TTL).acquire().await.is_err()
    })
    .await;
    let _: () = server.command(&["REPLICAOF", "NO", "ONE"]);
    eventually_async(DEADLINE, "locks are granted again", || {
        try_cycle(&locks, "k")
    })
    .await;
}

/// `force_release` replaces the token of the lock with a mark. The mark is replicated like a lock.
#[tokio::test]
async fn a_forced_release_survives_the_death_of_the_primary() {
    let watched = SentinelDeployment::options().start().await;
    let group = watched.group();
    let [old, replica] = group.servers() else {
        panic!("there are not two servers")
    };
    let (holder, other) = (manager(watched.url(group)), manager(watched.url(group)));
    let lease = holder.lock("k").ttl(TTL).acquire().await.expect("free");
    ready(&other).await;
    let forced = other.force_release("k").await.expect("a key");
    assert!(forced.is_complete() && !forced.was_free(), "{forced}");
    let mark = old.get("k");
    eventually(DEADLINE, "the mark is replicated", || {
        replica.get("k") == mark
    })
    .await;
    old.kill();
    let new = watched.moved_from(group, old).await;
    assert_eq!(new.get("k"), mark);
    eventually_async(
        FAILOVER,
        "the lock is busy until its holder notices the loss",
        || async {
            let result = other.lock("k").ttl(TTL).acquire().await;
            let error = result.expect_err("its holder has not noticed the loss yet");
            if error.is_busy() { Ok(()) } else { Err(error) }
        },
    )
    .await;
    eventually_async(FAILOVER, "the holder notices the loss", || async {
        let renewed = lease.extend().await;
        assert!(renewed.is_err(), "the lock was taken by force");
        lease.is_lost()
    })
    .await;
    lease.release().await.expect("the mark is removed");
    let next = other.lock("k").ttl(TTL).wait(DEADLINE).acquire().await;
    let next = next.expect("the mark is removed");
    next.release().await.expect("released");
}

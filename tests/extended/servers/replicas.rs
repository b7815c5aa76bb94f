//! With `replicas = k`, a lock is granted only after k replicas have confirmed it.

use super::{TTL, try_cycle};
use lock_runtime::{LockError, LockManager, LockManagerBuilder, NodeSpec};
use lock_tests::{DEADLINE, Disk, Fleet, RedisServer, cycle, eventually, eventually_async, ready};
use std::time::{Duration, Instant};

const CONCURRENT_CALLS: usize = 2_000;

const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// A primary and its replicas, which are up to date.
pub(super) async fn start(replicas: usize) -> (RedisServer, Vec<RedisServer>) {
    let options = || RedisServer::options().argument("--repl-diskless-sync-delay", "0");
    let primary = options().start();
    let replicas = RedisServer::start_all((0..replicas).map(|_| options().replica_of(&primary)));
    for replica in &replicas {
        replica.follows(&primary).await;
    }
    // A primary sends its writes to a replica only after the replica has reported its position once.
    let all = replicas.len().to_string();
    eventually(DEADLINE, "the replicas confirm a write", || {
        let _: String = primary.command(&["SET", "first", "", "PX", "60000"]);
        primary.command::<usize>(&["WAIT", &all, "100"]) == replicas.len()
    })
    .await;
    let _: u64 = primary.command(&["DEL", "first"]);
    (primary, replicas)
}

fn builder(node: NodeSpec) -> LockManagerBuilder {
    LockManager::builder()
        .prefix("")
        .node_timeout(NODE_TIMEOUT)
        .node(node)
}

async fn manager(primary: &RedisServer, replicas: usize) -> LockManager {
    let node = NodeSpec::from(primary.url()).replicas(replicas);
    let locks = builder(node).build().expect("a valid configuration");
    ready(&locks).await;
    locks
}

async fn acquire_error(locks: &LockManager, key: &str, fenced: bool) -> LockError {
    let request = locks.lock(key).ttl(TTL).fenced(fenced);
    request.acquire().await.expect_err("too few replicas")
}

#[tokio::test]
async fn a_granted_lock_is_on_all_replicas() {
    let (primary, replicas) = start(2).await;
    let locks = manager(&primary, 2).await;
    for round in 0..200 {
        let key = format!("k:{round}");
        let fenced = round % 2 == 0;
        let request = locks.lock(&*key).ttl(TTL).fenced(fenced);
        let lease = request.acquire().await.expect("free");
        for replica in &replicas {
            assert_eq!(replica.get(&key), primary.get(&key));
            let fence = format!("{{{key}}}:fence");
            assert_eq!(
                replica.get(&fence),
                fenced.then(|| lease.fence().expect("it is fenced").to_string())
            );
        }
        lease.extend().await.expect("renewed");
        lease.release().await.expect("released");
    }
}

#[tokio::test]
async fn a_lock_that_too_few_replicas_confirm_is_refused_and_released() {
    let (primary, replicas) = start(2).await;
    let locks = manager(&primary, 2).await;
    cycle(&locks, "before", TTL).await;
    replicas[1].pause();
    for fenced in [false, true] {
        let error = acquire_error(&locks, "k", fenced).await;
        assert!(error.is_outage() && !error.is_busy(), "{error}");
        let message = error.to_string();
        assert!(
            message.contains("1 of 2 required replicas confirmed it"),
            "{message}"
        );
        eventually(DEADLINE, "the refused lock is released", || {
            !primary.exists("k")
        })
        .await;
    }
    let one_replica = manager(&primary, 1).await;
    cycle(&one_replica, "one", TTL).await;

    replicas[1].resume();
    eventually_async(DEADLINE, "locks are granted again", || {
        try_cycle(&locks, "k")
    })
    .await;
    eventually(DEADLINE, "no key is left", || {
        primary.keys("*") == ["{k}:fence"]
    })
    .await;
}

#[tokio::test]
async fn a_lock_that_no_replica_renews_is_lost_when_it_expires() {
    let (primary, replicas) = start(1).await;
    let locks = manager(&primary, 1).await;
    let ttl = Duration::from_secs(4);
    let started = Instant::now();
    let lease = locks.lock("k").ttl(ttl).acquire().await.expect("free");
    replicas[0].pause();
    let message = lease.extend().await.expect_err("no replica").to_string();
    assert!(
        message.contains("0 of 1 required replicas confirmed it"),
        "{message}"
    );
    assert!(!lease.is_lost(), "the lease was lost before it expired");
    lease.lost().await;
    assert!(started.elapsed() > ttl / 2, "{:?}", started.elapsed());
    replicas[0].resume();
    drop(lease);
    eventually(DEADLINE, "no key is left", || primary.keys("*").is_empty()).await;

    let lease = locks.lock("k").ttl(ttl).wait(DEADLINE).acquire().await;
    let lease = lease.expect("the replica is back");
    replicas[0].pause();
    lease.extend().await.expect_err("no replica");
    replicas[0].resume();
    eventually_async(DEADLINE, "the lease is renewed", || async {
        lease.extend().await.map_err(|error| error.to_string())
    })
    .await;
    tokio::time::timeout(ttl, lease.lost())
        .await
        .expect_err("a renewed lease was lost");
    lease.release().await.expect("released");
}

#[tokio::test]
async fn concurrent_calls_share_one_wait_and_calls_without_replicas_do_not_wait() {
    let (primary, _replicas) = start(1).await;
    let (with_replicas, without_replicas) =
        (manager(&primary, 1).await, manager(&primary, 0).await);
    let calls = |name: &str| primary.command_stats().get(name).copied().unwrap_or(0);
    primary.reset_command_stats();
    for round in 0..100 {
        cycle(&without_replicas, &format!("k:{round}"), TTL).await;
    }
    assert_eq!(calls("wait"), 0);

    let cycles = (0..CONCURRENT_CALLS).map(|round| {
        let with_replicas = with_replicas.clone();
        async move { cycle(&with_replicas, &format!("k:{round}"), TTL).await }
    });
    futures_util::future::join_all(cycles).await;
    let (acquired, waits) = (calls("set"), calls("wait"));
    assert!(acquired >= CONCURRENT_CALLS as u64);
    assert!(
        (1..=acquired / 4).contains(&waits),
        "{waits} waits for {acquired} locks"
    );
}

#[tokio::test]
async fn a_node_with_too_few_replicas_has_no_vote() {
    let fleet = Fleet::start(2);
    let (primary, _replicas) = start(1).await;
    let with_replicas = |replicas| {
        let node = NodeSpec::from(primary.url()).replicas(replicas);
        let urls = fleet.urls().into_iter();
        urls.fold(builder(node), LockManagerBuilder::node)
            .build()
            .expect("a valid configuration")
    };
    let (enough, too_few) = (with_replicas(1), with_replicas(2));
    ready(&enough).await;
    cycle(&enough, "k", TTL).await;
    cycle(&too_few, "k", TTL).await;
    fleet.servers()[0].kill();
    cycle(&enough, "k", TTL).await;
    let message = acquire_error(&too_few, "k", false).await.to_string();
    assert!(
        message.contains("1 of 2 required replicas confirmed it"),
        "{message}"
    );
    eventually(DEADLINE, "the refused lock is released", || {
        !primary.exists("k") && fleet.nodes_with("k") == 0
    })
    .await;
    cycle(&enough, "k", TTL).await;
}

#[tokio::test]
async fn a_user_without_permission_for_wait_is_refused() {
    let primary = RedisServer::options().user("locks", "secret").start();
    let _: () = primary.command(&["ACL", "SETUSER", "locks", "-wait"]);
    let url = format!("redis://locks:secret@{}", primary.name());
    let locks = |replicas| {
        let node = NodeSpec::from(&url).replicas(replicas);
        builder(node).build().expect("a valid configuration")
    };
    cycle(&locks(0), "k", TTL).await;
    let message = eventually_async(DEADLINE, "the reason is known", || async {
        let message = acquire_error(&locks(1), "k", false).await.to_string();
        (!message.contains("not connected yet")).then_some(message)
    })
    .await;
    assert!(
        message.contains("NOPERM") && message.contains("wait"),
        "{message}"
    );
    assert!(!primary.exists("k"));
}

/// The last attempt of a wait starts directly after the previous one. The key of the previous attempt may still exist
/// then. It must not look like another holder.
#[tokio::test]
async fn a_wait_without_enough_replicas_returns_an_outage_and_not_busy() {
    let primary = RedisServer::start();
    let node = NodeSpec::from(primary.url()).replicas(1);
    // One attempt takes a third of this time. So the wait ends during the first attempt.
    let node_timeout = Duration::from_millis(300);
    let builder = LockManager::builder()
        .prefix("")
        .node(node)
        .node_timeout(node_timeout);
    let locks = builder.build().unwrap();
    for round in 0..20 {
        let request = locks.lock("k").ttl(TTL).wait(node_timeout / 10);
        let error = request.acquire().await.expect_err("there is no replica");
        assert!(error.is_outage() && !error.is_busy(), "{round}: {error}");
    }
}

#[tokio::test]
async fn a_manager_without_enough_replicas_is_not_ready() {
    let (primary, replicas) = start(1).await;
    let locks = manager(&primary, 1).await;
    replicas[0].kill();
    eventually_async(DEADLINE, "the manager is not ready", || async {
        !locks.ready().await
    })
    .await;
    replicas[0].restart(Disk::Lose).await;
    ready(&locks).await;
}

#[tokio::test]
async fn a_missing_replica_is_not_reported_as_an_overload() {
    let primary = RedisServer::start();
    let node = NodeSpec::from(primary.url()).replicas(1);
    let locks = LockManager::builder()
        .prefix("")
        .node(node)
        .build()
        .unwrap();
    eventually_async(DEADLINE, "the error names the replica", || async {
        let message = acquire_error(&locks, "k", false).await.to_string();
        message.contains("0 of 1 required replicas")
    })
    .await;
    let calls = (0..300).map(async |number| {
        tokio::time::sleep(Duration::from_millis(20) * number).await;
        let error = acquire_error(&locks, &format!("k:{number}"), false).await;
        assert!(!error.to_string().contains("overloaded"), "{error}");
    });
    futures_util::future::join_all(calls).await;
}

/// The guarantees state this exception. Only a `WAIT` after each busy response could tell the second caller the cause.
#[tokio::test]
async fn an_attempt_that_no_replica_confirms_makes_the_lock_look_busy_until_it_fails() {
    let (primary, replicas) = start(1).await;
    let slow = builder(NodeSpec::from(primary.url()).replicas(1));
    let slow = slow.node_timeout(Duration::from_secs(9)).build().unwrap();
    let other = manager(&primary, 1).await;
    ready(&slow).await;
    replicas[0].kill();

    let collision = async {
        eventually(DEADLINE, "the key is set", || primary.get("k").is_some()).await;
        acquire_error(&other, "k", false).await
    };
    let (first, second) = tokio::join!(acquire_error(&slow, "k", false), collision);

    assert!(first.is_outage() && second.is_busy(), "{first}, {second}");
    // The failed attempt releases its key in the background.
    eventually(DEADLINE, "the key is gone", || primary.get("k").is_none()).await;
    super::assert_refused(&other, "0 of 1 required replicas").await;
}

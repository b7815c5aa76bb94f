//! `inspect` and `list` show the permits of a key together, and `force_release_permit` takes one.

use lock_runtime::admin::{Inspection, LockStatus};
use lock_runtime::{Lease, LockError, LockManager};
use lock_tests::{Cluster, DEADLINE, Fleet, RedisServer, ready};
use std::assert_matches;
use std::time::Duration;

const TTL: Duration = Duration::from_mins(1);

fn permits(lock: &Inspection) -> Vec<(usize, &'static str)> {
    assert_eq!(lock.permits_error, None);
    let permits = lock.permits.iter();
    permits.map(|it| (it.index, it.status.name())).collect()
}

/// All permits of the key, in order.
async fn hold_all(locks: &LockManager, key: &str, count: u16, ttl: Duration) -> Vec<Lease> {
    let mut leases = Vec::new();
    for _ in 0..count {
        let request = locks.lock(key).permits(count).ttl(ttl).wait(TTL);
        leases.push(request.acquire().await.unwrap());
    }
    leases.sort_by_key(Lease::permit);
    leases
}

async fn assert_shown_and_taken(locks: &LockManager) {
    for key in ["a:1", "a:{tag}", "a:}"] {
        let mut leases = hold_all(locks, key, 3, TTL).await;
        let table = locks.list(key, 1).await.unwrap().to_string();
        assert_eq!(table.matches(" (permit ").count(), 3, "{table}");
        leases.remove(0).release().await.unwrap();

        let listing = locks.list("a:", 1).await.unwrap();
        assert!(
            !listing.is_truncated && listing.locks.len() == 1,
            "{listing}"
        );
        for lock in [&listing.locks[0], &locks.inspect(key).await.unwrap()] {
            assert_eq!((lock.key.as_str(), lock.status()), (key, LockStatus::Free));
            assert_eq!(permits(lock), [(1, "held"), (2, "held")]);
            assert!(lock.to_string().contains("(permit 2): held by"), "{lock}");
        }

        assert!(locks.force_release(key).await.unwrap().was_free());
        let forced = locks.force_release_permit(key, 2).await.unwrap();
        assert!(forced.is_complete() && !forced.was_free(), "{forced}");
        let lock = locks.inspect(key).await.unwrap();
        assert_eq!(permits(&lock), [(1, "held"), (2, "forced")]);
        for lease in leases {
            lease.release().await.ok();
        }
        assert_eq!(permits(&locks.inspect(key).await.unwrap()), []);
    }
}

fn fleet(nodes: usize) -> Fleet {
    Fleet::of((0..nodes).map(|_| RedisServer::options().also_permitted("+scan")))
}

async fn manager(fleet: &Fleet) -> LockManager {
    let builder = fleet.builder().node_timeout(Duration::from_secs(5));
    let locks = builder.prefix("shop:").build().unwrap();
    ready(&locks).await;
    locks
}

#[tokio::test]
async fn permits_are_shown_and_taken_in_memory() {
    assert_shown_and_taken(&LockManager::in_memory()).await;
}

#[tokio::test]
async fn permits_are_shown_and_taken_while_a_node_is_down() {
    let fleet = fleet(3);
    let locks = manager(&fleet).await;
    fleet.bootstrap().await;
    fleet.servers()[0].kill();
    assert_shown_and_taken(&locks).await;
}

#[tokio::test]
async fn permits_are_shown_and_taken_in_a_cluster() {
    let options = Cluster::options().node_timeout(TTL);
    let cluster = options
        .server(|it| it.also_permitted("+scan"))
        .start()
        .await;
    for prefix in ["", "{shop}:"] {
        let builder = cluster.builder().node_timeout(Duration::from_secs(5));
        assert_shown_and_taken(&builder.prefix(prefix).build().unwrap()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_holder_of_the_taken_permit_loses_it() {
    let locks = LockManager::in_memory();
    let leases = hold_all(&locks, "k", 3, Duration::from_secs(3)).await;
    assert_eq!(locks.force_release_permit("k", 1).await.unwrap().permit, 1);
    let lost = tokio::time::timeout(DEADLINE, leases[1].lost());
    lost.await.unwrap();
    assert!(!leases[0].is_lost() && !leases[2].is_lost());
    for permit in [1024, 65_537] {
        let error = locks.force_release_permit("k", permit).await.unwrap_err();
        assert_matches!(error, LockError::InvalidCall { .. });
    }
}

#[tokio::test]
async fn a_list_reads_only_the_permits_of_keys_that_have_some() {
    const FILL: &str = "
        for i = 1, 1000 do redis.call('SET', 'shop:plain:' .. i, 'x', 'EX', 600) end

        for i = 1, 1023 do redis.call('SET', '{shop:wide}:lock-permit:' .. i, 'x', 'EX', 600) end";
    let fleet = fleet(1);
    let (server, locks) = (&fleet.servers()[0], manager(&fleet).await);
    server.command::<()>(&["EVAL", FILL, "0"]);
    server.reset_command_stats();
    let listing = locks.list("", 1001).await.unwrap();
    assert!(!listing.is_truncated);
    let all: Vec<_> = (1..1024).map(|index| (index, "held")).collect();
    assert_eq!(permits(&listing.locks[1000]), all);
    let commands = server.command_stats();
    assert!(commands.values().sum::<u64>() < 25_000, "{commands:?}");
}

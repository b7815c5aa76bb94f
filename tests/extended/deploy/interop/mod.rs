//! Services in other languages can use the same locks. These tests run redis-py, pottery and redlock against this
//! library.

mod client;
mod counters;

use client::{Client, KEY, Library};
use lock_runtime::LockManager;
use lock_tests::{DEADLINE, Fleet, eventually_async, ready};
use std::time::{Duration, Instant};

const TTL: Duration = Duration::from_secs(30);

/// For locks that expire during a test.
const SHORT_TTL: Duration = Duration::from_millis(1_500);

async fn start(library: Library) -> (Fleet, LockManager, Client) {
    let fleet = Fleet::start(library.nodes());
    let locks = fleet.manager();
    ready(&locks).await;
    let client = library.start(&fleet).await;
    (fleet, locks, client)
}

async fn assert_mutual_exclusion(library: Library) {
    let (fleet, locks, mut client) = start(library).await;
    for _ in 0..3 {
        assert!(client.acquire(TTL).await);
        let error = locks.lock(KEY).ttl(TTL).acquire().await;
        let error = error.expect_err("the client has it");
        assert!(error.is_busy(), "{error}");
        assert!(error.retry_after().expect("busy") <= TTL);
        assert!(client.release().await, "the client has lost it");

        let lease = locks.lock(KEY).ttl(TTL).wait(DEADLINE).acquire().await;
        let lease = lease.expect("the client has released it");
        assert!(!client.acquire(TTL).await, "two holders");
        assert!(!lease.is_lost());
        lease.release().await.expect("held");
        fleet.assert_no_keys("*").await;
    }
    client.end().await;
}

async fn assert_expired_locks_are_free(library: Library) {
    let (fleet, locks, mut client) = start(library).await;
    let started = Instant::now();
    assert!(client.acquire(SHORT_TTL).await);
    client.kill();
    let lease = locks.lock(KEY).ttl(TTL).wait(DEADLINE).acquire().await;
    let lease = lease.expect("the lock of the dead client has expired");
    assert!(started.elapsed() >= SHORT_TTL, "{:?}", started.elapsed());
    lease.release().await.expect("held");

    let mut client = library.start(&fleet).await;
    let started = Instant::now();
    let lease = locks.lock(KEY).ttl(SHORT_TTL).extend(false).acquire().await;
    let lease = lease.expect("free");
    loop {
        let is_acquired = client.acquire(TTL).await;
        let elapsed = started.elapsed();
        assert!(elapsed < SHORT_TTL + DEADLINE, "the lease does not expire");
        if is_acquired {
            assert!(elapsed >= SHORT_TTL, "two holders after {elapsed:?}");
            break;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert!(lease.is_lost(), "two holders");
    lease.release().await.expect_err("the client has the lock");
    let error = locks.lock(KEY).ttl(TTL).acquire().await;
    assert!(error.expect_err("the client has the lock").is_busy());
    assert!(
        client.release().await,
        "the release of a lost lease has freed the lock of the client"
    );
    eventually_async(DEADLINE, "the lock is free again", || async {
        let lease = locks.lock(KEY).ttl(TTL).acquire().await?;
        lease.release().await.expect("held");
        Ok::<_, lock_runtime::LockError>(())
    })
    .await;
    client.end().await;
    fleet.assert_no_keys("*").await;
}

/// `force_release` replaces the token with a mark. Only this library removes the mark early. For a lock of redis-py, it
/// stays until the TTL is over.
#[tokio::test]
async fn force_release_works_on_locks_of_redis_py() {
    let (fleet, locks, mut client) = start(Library::RedisPy).await;
    let started = Instant::now();
    assert!(client.acquire(SHORT_TTL).await);
    let forced = locks.force_release(KEY).await.expect("a valid key");
    assert!(forced.is_complete() && !forced.was_free(), "{forced}");
    assert!(forced.free_in() <= Some(SHORT_TTL), "{forced}");
    assert!(!client.release().await, "the client still has the lock");
    let lease = locks.lock(KEY).ttl(TTL).wait(DEADLINE).acquire().await;
    let lease = lease.expect("the mark has expired");
    assert!(started.elapsed() >= SHORT_TTL, "{:?}", started.elapsed());

    let forced = fleet.manager().force_release(KEY).await;
    let forced = forced.expect("a valid key");
    assert!(forced.is_complete() && !forced.was_free(), "{forced}");
    assert!(
        !client.acquire(TTL).await,
        "the lock is free before its holder has noticed the loss"
    );
    lease.extend().await.expect_err("the lock was taken");
    assert!(lease.is_lost());
    lease.release().await.expect("the mark is removed");
    assert!(client.acquire(TTL).await, "the mark is still there");
    assert!(client.release().await, "the client has lost the lock");
    client.end().await;
    fleet.assert_no_keys("*").await;
}

macro_rules! test_libraries {
    ($($name:ident: $library:ident, $min_share:literal increments each;)*) => {
        $(mod $name {
            use super::{Library, assert_expired_locks_are_free, assert_mutual_exclusion, counters};

            const LIBRARY: Library = Library::$library;

            #[tokio::test]
            async fn excludes_this_library_and_is_excluded_by_it() {
                assert_mutual_exclusion(LIBRARY).await;
            }

            #[tokio::test]
            async fn expired_locks_are_free_for_the_other_library() {
                assert_expired_locks_are_free(LIBRARY).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn no_increment_is_lost_and_each_client_gets_its_share() {
                counters::assert_no_increment_is_lost(LIBRARY, $min_share).await;
            }
        })*
    };
}

test_libraries! {
    redis_py: RedisPy, 25 increments each;
    pottery: Pottery, 25 increments each;
    redlock: Redlock, 25 increments each;
    redlock_5: Redlock5, 25 increments each;
}

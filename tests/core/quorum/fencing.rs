//! Each new holder of a key gets a larger fencing token, even if the clocks of the holders differ.

use lock_runtime::{LockManager, LockManagerBuilder, distributed_lock, memory};
use lock_tests::{DEADLINE, Disk, Fleet, eventually, eventually_async, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const TTL: Duration = Duration::from_secs(20);

/// A wall clock that the test sets, in microseconds since 1970.
#[derive(Clone, Default)]
struct Clock(Arc<AtomicU64>);

impl Clock {
    fn set(&self, micros: u64) {
        self.0.store(micros, Ordering::SeqCst);
    }

    fn manager(&self, builder: LockManagerBuilder) -> LockManager {
        let now = Arc::clone(&self.0);
        let read = move || UNIX_EPOCH + Duration::from_micros(now.load(Ordering::SeqCst));
        builder.wall_clock(read).build().expect("a manager")
    }
}

async fn fence(locks: &LockManager, key: &str) -> u64 {
    let request = locks.lock(key).ttl(TTL).fenced(true).wait(DEADLINE);
    let lease = request.acquire().await.expect("free");
    let fence = lease.fence().expect("it is fenced");
    lease.release().await.expect("released");
    fence
}

/// The number of scripts that the busiest server ran. Only scripts set fencing tokens.
fn script_calls(fleet: &Fleet) -> u64 {
    let calls = |server: &lock_tests::RedisServer| {
        let stats = server.command_stats();
        stats.get("evalsha").copied().unwrap_or(0) + stats.get("eval").copied().unwrap_or(0)
    };
    fleet.servers().iter().map(calls).max().unwrap_or(0)
}

#[tokio::test]
async fn a_token_is_the_current_time_and_needs_no_extra_request_if_clocks_agree() {
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    let (ours, theirs) = (fleet.manager(), fleet.manager());
    ready(&ours).await;
    ready(&theirs).await;
    // The first call on each server loads the scripts.
    let before = eventually_async(DEADLINE, "all nodes have a token", || async {
        let token = fence(&ours, "k").await;
        (fleet.nodes_with("{k}:fence") == 5).then_some(token)
    })
    .await;
    // A release returns when a majority confirmed it, so the last nodes may still have the key.
    fleet.assert_no_keys("k").await;
    for server in fleet.servers() {
        server.reset_command_stats();
    }
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_micros();
    let ours = fence(&ours, "k").await;
    let theirs = fence(&theirs, "k").await;
    assert!(before < ours && ours < theirs, "{before} {ours} {theirs}");
    let difference = u128::from(ours).abs_diff(now);
    assert!(difference < 60_000_000, "token {ours}, time {now}");
    assert!(i64::try_from(theirs).is_ok());
    assert_eq!(script_calls(&fleet), 4, "two acquires and two releases");
}

#[tokio::test]
async fn a_client_whose_clock_is_behind_gets_a_larger_token_too() {
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    let (ahead, behind) = (Clock::default(), Clock::default());
    ahead.set(9_000_000_000);
    behind.set(1_000);
    let ours = ahead.manager(fleet.builder());
    let theirs = behind.manager(fleet.builder());
    ready(&ours).await;
    ready(&theirs).await;
    let first = fence(&ours, "k").await;
    // The token also includes the time from the start of the call to the first request.
    assert!((9_000_000_000..9_060_000_000).contains(&first), "{first}");
    assert_eq!(fence(&theirs, "k").await, first + 1);
    assert_eq!(fence(&theirs, "k").await, first + 2);
    // A client continues from the largest token that it knows, even for another key.
    assert!(fence(&theirs, "other").await > first + 2);
    ahead.set(5);
    assert!(
        fence(&ours, "k").await > first + 2,
        "a clock that jumped back"
    );
}

#[tokio::test]
async fn tokens_grow_with_any_clock() {
    const YEAR: Duration = Duration::from_hours(365 * 24);
    for now in [
        UNIX_EPOCH,
        UNIX_EPOCH - YEAR * 100,
        UNIX_EPOCH + Duration::from_nanos(1),
        UNIX_EPOCH + YEAR * 250,
    ] {
        let builder = LockManager::builder().node(memory());
        let locks = builder.wall_clock(move || now).build().unwrap();
        let mut before = 0;
        for _ in 0..3 {
            let fence = fence(&locks, "k").await;
            assert!(fence > before && fence < 1 << 53, "{now:?}: {fence}");
            before = fence;
        }
    }
}

#[tokio::test]
async fn the_largest_token_is_issued_only_once() {
    const LARGEST: u64 = 1 << 53;
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    // Only one token remains, as after a client whose clock was far in the future.
    for server in fleet.servers() {
        let last_but_one = (LARGEST - 1).to_string();
        let () = server.command(&["SET", "{k}:fence", &last_but_one, "EX", "3600"]);
    }
    let ahead = Clock::default();
    ahead.set(LARGEST * 2);
    let first = ahead.manager(fleet.builder());
    let second = ahead.manager(fleet.builder());
    assert_eq!(fence(&first, "k").await, LARGEST);
    for locks in [first, second, fleet.manager()] {
        ready(&locks).await;
        let request = locks.lock("k").ttl(TTL);
        let error = request.clone().fenced(true).acquire().await;
        let error = error.expect_err("there is no larger token");
        assert!(error.is_outage(), "{error}");
        assert!(error.to_string().contains("fencing token"), "{error}");
        let lease = request.wait(DEADLINE).acquire().await.expect("free");
        lease.release().await.expect("released");
    }
}

#[tokio::test]
async fn tokens_grow_even_if_a_lease_expires_and_a_minority_loses_its_data() {
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    let clock = Clock::default();
    clock.set(1_000_000);
    let builder = || fleet.builder().max_ttl(Duration::from_secs(3));
    let locks = clock.manager(builder());
    ready(&locks).await;
    let request = |locks: &LockManager, millis| {
        let request = locks.lock("k").ttl(Duration::from_millis(millis));
        request.fenced(true).wait(DEADLINE)
    };
    let expired = request(&locks, 300).extend(false).acquire().await;
    let expired = expired.expect("free");
    let mut last = expired.fence().expect("it is fenced");
    eventually(DEADLINE, "the lease has expired", || expired.is_lost()).await;
    for restarted in [&fleet.servers()[..2], &fleet.servers()[3..]] {
        for server in restarted {
            server.kill();
            server.restart(Disk::Lose).await;
        }
        // A new client knows no token, and its clock is behind.
        let behind = Clock::default();
        behind.set(10);
        let locks = behind.manager(builder());
        let lease = request(&locks, 2_000).acquire().await;
        let lease = lease.expect("three of five nodes vote");
        let next = lease.fence().expect("it is fenced");
        assert!(next > last, "{next} after {last}");
        lease.release().await.expect("released");
        // The restarted nodes get the token from the first holder for which they vote again.
        last = eventually_async(DEADLINE, "all nodes have a token", || async {
            let lease = request(&locks, 2_000).acquire().await;
            let lease = lease.expect("three of five nodes vote");
            let nodes = fleet.nodes_with("{k}:fence");
            let fence = lease.fence().expect("it is fenced");
            lease.release().await.expect("released");
            if nodes == 5 {
                Ok(fence)
            } else {
                Err(format!("on {nodes} nodes"))
            }
        })
        .await;
        assert!(last > next, "{last} after {next}");
    }
}

#[tokio::test(start_paused = true)]
async fn embedded_nodes_issue_tokens_and_several_keys_share_one() {
    let clock = Clock::default();
    clock.set(500);
    let node = memory();
    let ours = clock.manager(LockManager::builder().prefix("").node(node.clone()));
    let behind = Clock::default();
    let theirs = behind.manager(LockManager::builder().prefix("").node(node));
    let first = fence(&ours, "a").await;
    let both = theirs
        .lock_all(["a", "b"])
        .ttl(TTL)
        .fenced(true)
        .acquire()
        .await
        .expect("free");
    assert!(both.fence().expect("it is fenced") > first);
    let shared = both.fence().expect("it is fenced");
    both.release().await.expect("released");
    for key in ["a", "b"] {
        let unrelated = Clock::default().manager(LockManager::builder().node(memory()));
        assert!(
            fence(&unrelated, key).await < shared,
            "an unrelated node does not know the token"
        );
        assert!(fence(&theirs, key).await > shared, "{key}");
    }
    // Without `fenced`, the token is 0, which every store rejects.
    let lease = ours.lock("c").ttl(TTL).acquire().await.expect("free");
    assert_eq!(lease.fence(), None);
}

#[tokio::test(start_paused = true)]
async fn nodes_store_a_token_for_fence_ttl() {
    let node = memory();
    let clock = Clock::default();
    clock.set(1_000_000);
    let builder = LockManager::builder().prefix("").node(node.clone());
    let ours = clock.manager(builder.fence_ttl(Duration::from_mins(2)));
    assert_eq!(fence(&ours, "k").await, 1_000_000);
    let behind = Clock::default();
    let theirs = behind.manager(LockManager::builder().prefix("").node(node.clone()));
    tokio::time::advance(Duration::from_secs(119)).await;
    assert_eq!(fence(&theirs, "k").await, 1_000_001);
    tokio::time::advance(Duration::from_hours(25)).await;
    let later = Clock::default().manager(LockManager::builder().prefix("").node(node));
    assert_eq!(fence(&later, "k").await, 1, "the node deleted the token");
}

#[distributed_lock(key = "order:{id}", ttl = "10s", fenced = true, lease = lease, manager = locks)]
async fn write(
    locks: &LockManager,
    id: u32,
    fence: &mut u64,
) -> Result<bool, lock_runtime::LockError> {
    // UPDATE orders SET …, fence = $1 WHERE id = $2 AND fence < $1
    let accepted = *fence < lease.fence().expect("it is fenced");
    *fence = lease.fence().expect("it is fenced");
    Ok(accepted)
}

#[tokio::test]
async fn a_guarded_function_gets_a_larger_token_at_each_call() {
    let locks = LockManager::in_memory();
    let mut fence = 0;
    for _ in 0..3 {
        assert!(write(&locks, 1, &mut fence).await.expect("free"));
    }
}

#[tokio::test]
async fn background_work_follows_the_users_clock_without_calling_it() {
    let fleet = Fleet::start(1);
    let start = Duration::from_secs(1_000_000_000);
    let (sender, threads) = std::sync::mpsc::channel();
    let builder = lock_tests::patient_builder().node(fleet.lock_nodes());
    let builder = builder.wall_clock(move || {
        let _ = sender.send(std::thread::current().name().map(str::to_owned));
        UNIX_EPOCH + start
    });
    let locks = builder.build().unwrap();
    ready(&locks).await;

    locks.clear_result("payment").await.unwrap();
    locks.clear_last_run("job").await.unwrap();
    locks.request_run("job").await.unwrap();
    let threads: Vec<_> = threads.try_iter().flatten().collect();
    assert!(!threads.contains(&"lock-runtime".to_owned()), "{threads:?}");

    // A token from the system clock would have raised all later ones.
    let request = locks.lock("k").ttl(TTL).fenced(true);
    let lease = request.acquire().await.unwrap();
    let token = Duration::from_micros(lease.fence().expect("it is fenced"));
    assert!(token.abs_diff(start) < Duration::from_hours(1), "{token:?}");
}

#[tokio::test]
async fn a_function_whose_result_is_in_the_database_gets_its_token() {
    #[lock_runtime::distributed_lock(idempotency_key = "fenced:{id}", remember = "1h", request = (), ttl = "30s", database = db, fenced = true, lease = lease)]
    async fn token(db: sqlx::SqlitePool, id: u8) -> Result<Option<u64>, lock_runtime::LockError> {
        Ok(lease.fence())
    }

    let call = token(crate::transactions::sqlite().await, 1);
    let token = crate::transactions::alone().scope(call).await.unwrap();
    assert!(token > Some(0));
}

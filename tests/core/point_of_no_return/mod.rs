//! `point_of_no_return`: a card is charged at most once.

mod database;
mod earlier_marker;
mod lost_locks;

use crate::remember::{HOUR, TTL};
use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::{DEADLINE, Fleet, Mode, eventually, eventually_async, logs};
use std::assert_matches;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

const MARK: &str = "{k}:lock-doubt";

#[distributed_lock(key = "k", ttl = "30s", wait = "15s", remember = "1h", request = (), lease = lease, on_replay = |n| n + 100, name = "k")]
async fn pay(charges: Arc<AtomicUsize>, can_book: bool) -> io::Result<usize> {
    lease.point_of_no_return().await?;
    lease.point_of_no_return().await?;
    let charge = charges.fetch_add(1, SeqCst) + 1;
    can_book
        .then_some(charge)
        .ok_or_else(|| io::Error::other("not booked"))
}

#[tokio::test]
async fn after_an_error_the_key_is_in_doubt_until_it_is_cleared() {
    logs::capture();
    let (fleet, charges) = (Fleet::start(3), Arc::default());
    let locks = fleet.patient_manager().await;
    let call = |can_book| locks.scope(pay(Arc::clone(&charges), can_book));
    call(false).await.unwrap_err();
    for _ in 0..2 {
        let error = call(true)
            .await
            .unwrap_err()
            .downcast::<LockError>()
            .unwrap();
        assert_matches!(error, LockError::InDoubt { age, .. } if age < HOUR / 2);
        assert_eq!(error.http_status(), 500);
    }
    assert_eq!(charges.load(SeqCst), 1);
    let inspection = locks.inspect("k").await.unwrap();
    assert!(inspection.to_string().contains("in doubt"), "{inspection}");
    eventually(DEADLINE, "it is logged", || {
        logs::captured().contains("key in doubt")
    })
    .await;

    let old = fleet.values(MARK).into_iter().flatten().next().unwrap();
    assert!(old.starts_with("1 ") && old.ends_with(" 3600000"), "{old}");
    fleet.assert_no_keys("k").await;
    locks.clear_result("k").await.unwrap();
    fleet.assert_no_keys("*lock-doubt").await;
    // This node was away during the clearing.
    let _: String = fleet.servers()[0].command(&["SET", MARK, &old, "EX", "600"]);
    assert_eq!(locks.inspect("k").await.unwrap().doubt, None);
    assert_eq!(call(true).await.unwrap(), 2);
    assert_eq!(call(true).await.unwrap(), 102);
    fleet.assert_no_keys("*lock-doubt").await;
}

#[tokio::test]
async fn a_mark_that_is_not_confirmed_is_taken_back() {
    let fleet = Arc::new(Fleet::start(3));
    let (locks, servers) = (fleet.patient_manager().await, Arc::clone(&fleet));
    let paid = locks
        .lock("k")
        .ttl(TTL)
        .remember(HOUR)
        .run(|lease| async move {
            eventually(DEADLINE, "all nodes have the lock", || {
                servers.nodes_with("k") == 3
            })
            .await;
            for server in &servers.servers()[1..] {
                let _: String = server.command(&["SET", "k", "another owner", "EX", "600"]);
            }
            lease.point_of_no_return().await
        });
    assert!(paid.await.unwrap().unwrap_err().is_outage());
    locks.shutdown(HOUR).await;
    assert_eq!(fleet.nodes_with(MARK), 0);
}

#[tokio::test]
async fn nothing_happened_fails_without_a_majority() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let lock = locks.lock("k").ttl(TTL).remember(HOUR);
    let withdrawn = lock.run(|lease| async move {
        lease.point_of_no_return().await.unwrap();
        for server in &fleet.servers()[1..] {
            server.kill();
        }
        lease.nothing_happened().await
    });
    assert!(withdrawn.await.unwrap().unwrap_err().is_outage());
}

#[tokio::test]
async fn a_mark_is_taken_back_after_an_outage_that_is_longer_than_the_ttl() {
    const SHORT: std::time::Duration = std::time::Duration::from_secs(3);
    let fleet = Arc::new(Fleet::start(3).behind_proxies());
    let (locks, servers) = (fleet.patient_manager().await, Arc::clone(&fleet));
    let lock = || locks.lock("k").ttl(SHORT).wait(DEADLINE).remember(HOUR);
    let set = |fleet: &Fleet, mode: Mode| {
        for proxy in &fleet.proxies()[1..] {
            proxy.set(mode.clone());
        }
    };
    let paid = lock().run(move |lease| async move {
        eventually(DEADLINE, "all nodes have the lock", || {
            servers.nodes_with("k") == 3
        })
        .await;
        set(&servers, Mode::DropAnswers);
        let breaking = async {
            eventually(DEADLINE, "all nodes have the mark", || {
                servers.nodes_with(MARK) == 3
            })
            .await;
            set(&servers, Mode::Refuse);
        };
        tokio::join!(lease.point_of_no_return(), breaking).0
    });
    assert!(!matches!(paid.await, Ok(Ok(_))));
    tokio::time::sleep(SHORT + SHORT / 3).await;
    assert_eq!(fleet.nodes_with(MARK), 2);
    set(&fleet, Mode::Pass);
    // The retry sends the withdrawal before its own marker. A node that reconnects between the two gets only the marker.
    eventually_async(DEADLINE, "all nodes are connected again", || async {
        let inspection = locks.inspect("k").await.unwrap();
        inspection.nodes.iter().all(|node| node.error.is_none())
    })
    .await;
    let retry = lock().run(|lease| async move { lease.point_of_no_return().await });
    retry.await.unwrap().expect("there is no doubt");
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_does_not_stop_a_body_after_that_point() {
    let locks = LockManager::in_memory();
    let inner = locks.lock("k").ttl(TTL).max_hold(TTL).remember(HOUR);
    let paid = inner.run(|lease| async move {
        lease.point_of_no_return().await?;
        tokio::time::sleep(2 * TTL).await;
        Ok::<_, LockError>(lease.is_lost())
    });
    let outer = locks.lock("outer").ttl(TTL).max_hold(TTL).run(|_| paid);
    assert_matches!(outer.await, Err(LockError::Lost { .. }));
    tokio::time::sleep(2 * TTL).await;
    let retry = locks
        .lock("k")
        .ttl(TTL)
        .remember(HOUR)
        .run(|_| async { Ok::<_, ()>(false) });
    assert!(retry.await.unwrap().unwrap().value);
}

#[tokio::test]
async fn it_needs_remember_and_a_body_that_finishes() {
    let lock = || LockManager::in_memory().lock("k").ttl(TTL);
    let body = |lease: Arc<lock_runtime::Lease>| async move { lease.point_of_no_return().await };
    let plain = lock().run(body).await.unwrap().unwrap_err();
    let stops = lock()
        .remember(HOUR)
        .stop_on_cancel()
        .run(body)
        .await
        .unwrap()
        .unwrap_err();
    for error in [plain, stops] {
        assert_matches!(error, LockError::InvalidCall { .. });
    }
}

#[tokio::test]
async fn a_lease_that_outlives_its_call_cannot_withdraw_the_marker() {
    let locks = LockManager::in_memory();
    let call = locks.lock("k").remember(HOUR).run(async |lease| {
        lease.point_of_no_return().await.unwrap();
        Err::<(), _>(lease)
    });
    let lease = call.await.unwrap().unwrap_err();

    let error = lease.nothing_happened().await.unwrap_err();
    assert_matches!(error, LockError::Lost { .. });
    assert!(locks.inspect("k").await.unwrap().doubt.is_some());
}

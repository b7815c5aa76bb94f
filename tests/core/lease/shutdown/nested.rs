//! A function that a shutdown waits for can take further locks until the grace time is over.

use super::{HOUR, is_shutting_down, request, start};
use futures_util::poll;
use lock_runtime::{LockError, LockManager, OnLost};
use lock_tests::{DEADLINE, Fleet, eventually};
use std::assert_matches;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::oneshot;

#[tokio::test(start_paused = true)]
async fn a_running_function_takes_a_lock_after_the_shutdown_began() {
    let locks = LockManager::in_memory();
    let (go, may_go) = oneshot::channel();
    let account = request(&locks, "account:1");
    let order = start(request(&locks, "order:1"), |_| async {
        may_go.await.unwrap();
        account.run(|_| async { "booked" }).await
    })
    .await;
    let mut shutdown = pin!(locks.shutdown(HOUR));
    assert!(poll!(&mut shutdown).is_pending());
    assert!(is_shutting_down(&request(&locks, "new").acquire().await));
    go.send(()).unwrap();
    assert_eq!(order.await.unwrap().unwrap().unwrap(), "booked");
    let report = shutdown.await;
    assert_eq!((report.stopped, report.left), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_function_of_another_manager_gets_no_lock_after_the_shutdown_began() {
    let (locks, others) = (LockManager::in_memory(), LockManager::in_memory());
    let _running = request(&locks, "order:1").acquire().await.unwrap();
    let mut shutdown = pin!(locks.shutdown(HOUR));
    assert!(poll!(&mut shutdown).is_pending());

    let account = request(&locks, "account:1");
    let nested = request(&others, "order:2").run(|_| account.acquire());
    assert!(is_shutting_down(&nested.await.unwrap()));
}

/// The first function waits for another process. The others wait in the queue behind it.
#[tokio::test]
async fn running_functions_keep_waiting_for_a_lock() {
    let fleet = Fleet::start(3);
    let (locks, other) = (fleet.patient_manager().await, fleet.patient_manager().await);
    let held = request(&other, "account:1").acquire().await.unwrap();
    let account = || request(&locks, "account:1").wait(HOUR).run(|_| async {});
    let mut orders = Vec::new();
    for id in 0..30 {
        let booking = account();
        orders.push(start(request(&locks, &format!("order:{id}")), |_| booking).await);
    }
    let new = tokio::spawn(account());
    eventually(DEADLINE, "a function waits", || {
        fleet.nodes_with_waiters() > 0
    })
    .await;
    let mut shutdown = pin!(locks.shutdown(HOUR));
    assert!(poll!(&mut shutdown).is_pending());
    assert!(is_shutting_down(&new.await.unwrap()));
    drop(held);
    for order in orders {
        order.await.unwrap().unwrap().expect("the account is free");
    }
    assert_eq!(shutdown.await.stopped, 0);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_grace_time_ends_the_wait() {
    let locks = LockManager::in_memory();
    let _held = request(&locks, "account:1").acquire().await.unwrap();
    let account = || {
        request(&locks, "account:1")
            .wait_forever()
            .run(|_| async {})
    };
    let (first, second) = (account(), account());
    let stopped = start(request(&locks, "order:1"), |_| first).await;
    let continuing = request(&locks, "order:2").on_lost(OnLost::Continue);
    let continuing = start(continuing, |_| second).await;
    let report = locks.shutdown(Duration::from_secs(5)).await;
    assert_eq!((report.stopped, report.left), (3, 0));
    assert_matches!(stopped.await.unwrap(), Err(LockError::Lost { .. }));
    assert!(is_shutting_down(&continuing.await.unwrap().unwrap()));
}

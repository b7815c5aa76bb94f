//! Tests when calls that never have to wait yield to their executor.

use std::pin::pin;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, poll, stream};
use tokio::time::{Instant, sleep};

use crate::LockManager;

#[tokio::test]
async fn a_loop_of_calls_that_never_wait_yields() {
    for locks in [LockManager::in_memory(), LockManager::unavailable()] {
        let calls = async {
            for _ in 0..1000 {
                drop(locks.lock("k").run(async |_| ()).await);
            }
        };
        assert!(poll!(pin!(calls)).is_pending());
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_loop_of_failing_calls_lets_timers_fire() {
    let busy = LockManager::in_memory();
    let _held = busy.lock("k").acquire().await.unwrap();
    for locks in [LockManager::unavailable(), busy] {
        let calls = tokio::spawn(async move {
            let mut timer = pin!(sleep(Duration::from_millis(1)));
            let _ = poll!(&mut timer);
            std::thread::sleep(Duration::from_millis(5));
            for _ in 0..300 {
                locks.lock("k").run(async |_| ()).await.unwrap_err();
            }
            timer.is_elapsed()
        });
        assert!(calls.await.unwrap());
    }
}

#[test]
fn a_loop_outside_tokio_yields_without_holding_a_lock() {
    let locks = LockManager::in_memory();
    let mut calls = pin!(async {
        for _ in 0..1000 {
            locks.lock("k").run(async |_| ()).await.unwrap();
        }
    });
    assert!(calls.as_mut().now_or_never().is_none());
    assert_eq!(locks.inner.quorum.unreleased(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_slowly_consumed_stream_neither_loses_nor_delays_a_call() {
    let locks = LockManager::in_memory();
    let call = async |number| {
        let began = Instant::now();
        let request = locks
            .lock(format!("k:{number}"))
            .ttl(Duration::from_secs(8));
        request.run(async |_| ()).await.map(|()| began.elapsed())
    };
    let mut calls = stream::iter(0..1500).map(call).buffer_unordered(20);
    while let Some(took) = calls.next().await {
        assert_eq!(took.unwrap(), Duration::ZERO);
        sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn a_task_that_yields_between_its_calls_gets_no_break() {
    let locks = LockManager::in_memory();
    for _ in 0..400 {
        let call = locks.lock("k").run(async |_| ());
        call.now_or_never().expect("no break").unwrap();
        tokio::task::yield_now().await;
    }
}

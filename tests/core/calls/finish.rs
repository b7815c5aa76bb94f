//! A body with `on_cancel = finish` reaches its end under its lock, whatever its caller does.

use crate::remember::{HOUR, SECOND, TTL};
use lock_runtime::{LockError, LockManager, assert_held, distributed_lock};
use lock_tests::logs;
use std::io;
use std::sync::{Arc, Mutex};
use tokio::time::{sleep, timeout};
use tracing::Instrument;

#[derive(Default)]
struct Shop(Mutex<Vec<&'static str>>);

impl Shop {
    fn steps(&self) -> Vec<&'static str> {
        self.0.lock().unwrap().clone()
    }

    #[distributed_lock(key = "order", ttl = "30s", wait = "1m", on_cancel = finish)]
    async fn ship(self: Arc<Self>, end: &'static str) -> io::Result<()> {
        self.0.lock().unwrap().push("charged");
        sleep(100 * SECOND).await;
        assert_held();
        assert!(end != "panic", "the provider broke");
        if end == "error" {
            return Err(io::Error::other("declined"));
        }
        Ok(self.book().await?)
    }

    #[distributed_lock(key = "account", ttl = "30s")]
    async fn book(&self) -> Result<(), LockError> {
        self.0.lock().unwrap().push("booked");
        Ok(())
    }
}

fn open() -> (LockManager, Arc<Shop>) {
    (LockManager::in_memory(), Arc::default())
}

async fn hang_up(locks: &LockManager, call: impl Future) {
    assert!(timeout(SECOND, locks.scope(call)).await.is_err());
}

async fn is_free(locks: &LockManager, key: &str) -> bool {
    locks.lock(key).ttl(TTL).acquire().await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn a_body_survives_a_hang_up_and_a_shutdown_waits_for_it() {
    let (locks, shop) = open();
    hang_up(&locks, shop.clone().ship("ok")).await;
    assert!(!is_free(&locks, "order").await);
    let report = locks.shutdown(HOUR).await;
    assert_eq!(shop.steps(), ["charged", "booked"]);
    assert_eq!(
        (report.stopped, report.left, locks.stats().cancelled),
        (0, 0, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn no_body_begins_if_the_caller_hangs_up_while_it_waits() {
    let (locks, shop) = open();
    let held = locks.lock("order").ttl(TTL).acquire().await.unwrap();
    hang_up(&locks, shop.clone().ship("ok")).await;
    drop(held);
    sleep(HOUR).await;
    assert_eq!(shop.steps(), [] as [&str; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_panic_reaches_the_caller() {
    let (locks, shop) = open();
    let panic = tokio::spawn(locks.scope(shop.ship("panic")))
        .await
        .unwrap_err()
        .into_panic();
    assert_eq!(panic.downcast_ref(), Some(&"the provider broke"));
    assert!(is_free(&locks, "order").await);
    assert_eq!(
        (locks.stats().failed_without_caller, locks.stats().cancelled),
        (0, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn a_failure_without_a_caller_is_logged_and_counted() {
    logs::capture();
    let (locks, shop) = open();
    for (end, failures) in [("ok", 0), ("error", 1), ("panic", 2)] {
        hang_up(&locks, shop.clone().ship(end)).await;
        sleep(HOUR).await;
        assert_eq!(locks.stats().failed_without_caller, failures);
    }
    assert_eq!(
        logs::captured()
            .matches("after its caller was dropped")
            .count(),
        2
    );
}

#[tokio::test(start_paused = true)]
async fn a_body_that_stops_halfway_is_counted() {
    let (locks, _) = open();
    hang_up(&locks, locks.lock("k").ttl(TTL).run(|_| sleep(HOUR))).await;
    assert_eq!(locks.stats().cancelled, 1);
}

#[tokio::test(start_paused = true)]
async fn an_enclosing_lock_is_kept_until_the_body_ends() {
    for outer_returns in [false, true] {
        let (locks, shop) = open();
        let outer = locks.lock("customer").ttl(TTL);
        let inner = shop.clone().ship("ok");
        if outer_returns {
            outer.run(|_| hang_up(&locks, inner)).await.unwrap();
        } else {
            hang_up(&locks, outer.run(|_| inner)).await;
        }
        sleep(2 * TTL).await;
        assert!(!is_free(&locks, "customer").await);
        sleep(2 * TTL).await;
        assert_eq!(shop.steps(), ["charged", "booked"]);
        assert!(is_free(&locks, "customer").await);
    }
}

#[tokio::test(start_paused = true)]
async fn the_body_does_not_wait_for_an_enclosing_lock() {
    let (locks, shop) = open();
    let call = locks.lock("account").ttl(TTL).run(|_| shop.ship("ok"));
    let error = locks.scope(call).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::Deadlock);
}

#[tokio::test(start_paused = true)]
async fn a_pause_stops_the_body_and_outlasts_it() {
    for key in ["order", "customer"] {
        let (locks, shop) = open();
        let outer = locks.lock("customer").ttl(TTL);
        hang_up(&locks, outer.run(|_| shop.clone().ship("ok"))).await;
        locks.pause(key, HOUR).await.unwrap();
        sleep(TTL).await;
        assert_eq!(Arc::strong_count(&shop), 1, "{key}");

        sleep(HOUR / 2).await;
        assert_eq!(shop.steps(), ["charged"]);
        for other in ["order", "customer"] {
            assert_eq!(is_free(&locks, other).await, other != key);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_and_the_end_of_the_grace_time_stop_the_body() {
    for lost in [Some("order"), Some("customer"), None] {
        let (locks, shop) = open();
        let outer = locks.lock("customer").ttl(TTL);
        hang_up(&locks, outer.run(|_| shop.clone().ship("ok"))).await;
        match lost {
            Some(key) => drop(locks.force_release(key).await.unwrap()),
            None => assert_eq!(locks.shutdown(SECOND).await.left, 0),
        }
        sleep(TTL).await;
        assert_eq!(Arc::strong_count(&shop), 1, "{lost:?}");
        assert_eq!(shop.steps(), ["charged"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_leaves_its_record_after_a_hang_up() {
    let (locks, _) = open();
    let job = || {
        locks
            .lock("job")
            .ttl(TTL)
            .tick(1)
            .finish_on_cancel()
            .run(|_| sleep(TTL))
    };
    hang_up(&locks, job()).await;
    sleep(HOUR).await;
    assert!(job().await.unwrap_err().is_already_done());
}

#[tokio::test]
async fn the_body_keeps_the_span_and_may_return_any_type() {
    #[distributed_lock(key = "k", ttl = "8s", on_cancel = finish, on_error = |_| "no lock")]
    async fn span_name() -> &'static str {
        tracing::Span::current().metadata().unwrap().name()
    }
    // The span of the lock has a lower level.
    lock_tests::require_own_process();
    tracing_subscriber::fmt()
        .with_max_level(tracing::Level::WARN)
        .init();
    let call = span_name().instrument(tracing::warn_span!("request"));
    assert_eq!(open().0.scope(call).await, "request");
}

#[test]
fn without_a_tokio_runtime_the_body_does_not_run() {
    let (locks, shop) = open();
    let error = futures_executor::block_on(locks.scope(shop.clone().ship("ok"))).unwrap_err();
    assert!(
        error.to_string().contains("needs a tokio runtime"),
        "{error}"
    );
    assert_eq!(shop.steps(), [] as [&str; 0]);
}

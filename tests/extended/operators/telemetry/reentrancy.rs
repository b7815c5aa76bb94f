//! A subscriber for logs is foreign code. It may use the same lock that an event is about, and must not cause a
//! deadlock.

use crate::operators::telemetry::trace_recorder::TraceRecorder;
use futures_util::FutureExt;
use lock_runtime::{Lease, LockManager};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

const TTL: Duration = Duration::from_millis(300);

/// Runs a callback at each event of the library above the level `DEBUG`.
#[derive(Clone, Default)]
struct CallbackSubscriber {
    callback: Arc<Mutex<Option<Callback>>>,
    events: Arc<AtomicUsize>,
}

type Callback = Arc<dyn Fn() + Send + Sync>;

impl CallbackSubscriber {
    fn on_event(&self, callback: impl Fn() + Send + Sync + 'static) {
        *self.callback.lock().expect("not poisoned") = Some(Arc::new(callback));
    }
}

impl Subscriber for CallbackSubscriber {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event()
            && metadata.target().starts_with("lock_runtime")
            && *metadata.level() <= Level::INFO
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, _: &Event<'_>) {
        self.events.fetch_add(1, Ordering::SeqCst);
        // The callback may cause another event, so the mutex must be free again.
        let callback = self.callback.lock().expect("not poisoned").clone();
        if let Some(callback) = callback {
            callback();
        }
    }

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

/// A lease that has expired without an event yet, because the thread of its runtime was blocked.
async fn expired_lease(locks: &LockManager) -> Arc<Lease> {
    let lease = locks.lock("k").ttl(TTL).extend(false).acquire();
    let lease = Arc::new(lease.await.expect("the lock is free"));
    std::thread::sleep(TTL + TTL / 3);
    lease
}

/// Panics if the test is in a deadlock. The test has its own thread, because a thread in a deadlock never ends.
fn assert_no_deadlock(test: impl AsyncFnOnce() + Send + 'static) {
    const DEADLINE: Duration = Duration::from_secs(30);
    lock_tests::require_own_process();
    let (done, ended) = mpsc::channel();
    std::thread::spawn(move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().expect("a runtime starts");
        runtime.block_on(test());
        done.send(()).expect("the test is waiting");
    });
    ended.recv_timeout(DEADLINE).expect("the test has ended");
}

/// Runs a test with an expired lease. The loss must cause exactly one event.
fn with_subscriber(
    test: impl AsyncFnOnce(&CallbackSubscriber, &LockManager, Arc<Lease>) + Send + 'static,
) {
    assert_no_deadlock(async || {
        let subscriber = CallbackSubscriber::default();
        let _guard = tracing::subscriber::set_default(subscriber.clone());
        let locks = LockManager::in_memory();
        let lease = expired_lease(&locks).await;
        test(&subscriber, &locks, lease).await;
        assert_eq!(subscriber.events.load(Ordering::SeqCst), 1);
        subscriber.on_event(|| {});
    });
}

#[test]
fn a_subscriber_may_read_the_lease_that_was_lost() {
    with_subscriber(async |subscriber, _, lease| {
        let weak = Arc::downgrade(&lease);
        subscriber.on_event(move || {
            let lease = weak.upgrade().expect("the test keeps the lease");
            assert!(lease.is_lost() && lease.remaining().is_zero());
            assert!(format!("{lease:?}").contains("remaining: 0ns"));
        });
        assert!(lease.is_lost());
    });
}

#[test]
fn a_subscriber_may_acquire_the_lock_that_another_caller_waits_for() {
    with_subscriber(async |subscriber, locks, lease| {
        let same = locks.clone();
        subscriber.on_event(move || {
            let _ = same.lock("k").ttl(TTL).acquire().now_or_never();
        });
        let _ = locks.lock("k").ttl(TTL).acquire().now_or_never();
        assert!(lease.is_lost());
    });
}

/// A log writer may format a lease while it holds its own mutex. An event at this moment would be a deadlock.
#[test]
fn formatting_a_lease_causes_no_event() {
    assert_no_deadlock(async || {
        let recorder = TraceRecorder::new(Level::TRACE);
        let _guard = tracing::subscriber::set_default(recorder.clone());
        let locks = LockManager::in_memory();
        let lease = expired_lease(&locks).await;
        let before = recorder.events().len();
        assert!(format!("{lease:?}").contains("remaining: 0ns"));
        assert_eq!(recorder.events().len(), before);
        assert!(lease.is_lost());
        assert_eq!(recorder.events().len(), before + 1);
    });
}

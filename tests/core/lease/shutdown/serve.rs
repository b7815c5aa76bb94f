//! `serve` and `stop_signal`. Each test signals its own process, while tokio's clock is paused.

use futures_util::FutureExt;
use libc::{SIGINT, SIGTERM};
use lock_runtime::{LockError, LockManager, ShutdownReport, stop_signal};
use lock_tests::logs;
use std::assert_matches;
use std::future::pending;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

pub(crate) const SECOND: Duration = Duration::from_secs(1);

#[expect(
    unsafe_code,
    reason = "only `raise` runs the handler before it returns"
)]
pub(crate) fn raise(signal: i32) {
    lock_tests::require_own_process();
    // SAFETY: `raise` has no preconditions.
    assert_eq!(unsafe { libc::raise(signal) }, 0);
}

/// Returns once a body that takes `seconds` is running in another task.
pub(super) async fn start_body(
    locks: &LockManager,
    seconds: u32,
) -> JoinHandle<Result<(), LockError>> {
    let (started, has_started) = tokio::sync::oneshot::channel();
    let body = tokio::spawn(locks.lock("k").run(move |_| {
        started.send(()).unwrap();
        sleep(seconds * SECOND)
    }));
    has_started.await.unwrap();
    body
}

#[tokio::test(start_paused = true)]
async fn a_signal_before_the_first_poll_counts_and_stays_ready() {
    for signal in [SIGTERM, SIGINT] {
        let mut stop = stop_signal().unwrap();
        raise(signal);
        tokio::time::timeout(SECOND, &mut stop).await.unwrap();
        assert_eq!(stop.now_or_never(), Some(()));
        assert_eq!(stop_signal().unwrap().now_or_never(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_ends_by_itself_leaves_running_functions_their_grace_period() {
    lock_tests::require_own_process();
    for ending in ["returns", "fails", "panics", "panics at the start"] {
        let locks = LockManager::in_memory();
        let (body, began) = (start_body(&locks, 8).await, Instant::now());
        let served = tokio::spawn(locks.serve(move |_| {
            assert_ne!(ending, "panics at the start");
            async move {
                match ending {
                    "returns" => Ok(()),
                    "fails" => Err(io::Error::from(io::ErrorKind::AddrInUse)),
                    _ => panic!("as planned"),
                }
            }
        }));
        match (ending, served.await) {
            ("returns", Ok(Ok(report))) => assert_eq!(report, ShutdownReport::default()),
            ("fails", Ok(Err(error))) => assert_eq!(error.kind(), io::ErrorKind::AddrInUse),
            ("panics" | "panics at the start", Err(error)) => assert!(error.is_panic()),
            other => panic!("{other:?}"),
        }
        assert_eq!(began.elapsed().as_secs(), 8, "{ending}");
        body.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_body_that_outlasts_the_grace_period_is_cancelled() {
    logs::capture();
    for (times, seconds) in [(None, 5 + 20 + 1), (Some((2, 40)), 2 + 40 + 1)] {
        let locks = LockManager::in_memory();
        let (body, began) = (start_body(&locks, 100).await, Instant::now());
        let mut serve = locks.serve(|_| {
            raise(SIGTERM);
            pending::<io::Result<()>>()
        });
        if let Some((drain, grace)) = times {
            serve = serve
                .drain_timeout(drain * SECOND)
                .grace_period(grace * SECOND);
        }
        let report = serve.await.unwrap();
        assert_eq!((report.stopped, report.left), (1, 0));
        assert_eq!(began.elapsed().as_secs(), seconds);
        assert_matches!(body.await.unwrap(), Err(LockError::Lost { .. }));
    }
    assert_eq!(logs::captured().matches("was still running").count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_consumer_finishes_its_message_despite_further_signals() {
    logs::capture();
    let (locks, began) = (LockManager::in_memory(), Instant::now());
    // The `Rc` shows that a server need not be `Send`.
    let mut finished = Vec::new();
    let process = async |_| {
        for signal in [SIGTERM, SIGTERM, SIGINT] {
            raise(signal);
            sleep(4 * SECOND).await;
        }
        Rc::new("message")
    };
    let serve = locks.serve(async |mut stop| {
        while (&mut stop).now_or_never().is_none() {
            finished.push(locks.lock("message").run(process).await?);
        }
        anyhow::Ok(())
    });
    assert_eq!(serve.await.unwrap(), ShutdownReport::default());
    assert_eq!((finished.len(), began.elapsed().as_secs()), (1, 12));
    let log = logs::captured();
    assert_eq!(log.matches("shutting down:").count(), 1, "{log}");
    assert!(!log.contains("WARN"), "{log}");
}

#[tokio::test]
async fn a_server_that_is_always_busy_does_not_delay_the_shutdown() {
    let locks = LockManager::in_memory();
    let serve = locks.serve::<_, _, io::Error>(async |_| {
        raise(SIGTERM);
        loop {
            tokio::task::coop::consume_budget().await;
        }
    });
    let serve = tokio::time::timeout(lock_tests::DEADLINE, serve.drain_timeout(Duration::ZERO));
    assert_eq!(serve.await.unwrap().unwrap(), ShutdownReport::default());
}

#[test]
fn forgetting_to_await_is_a_warning() {
    let mut has_started = false;
    #[expect(unused_must_use)]
    LockManager::in_memory().serve(|_| {
        has_started = true;
        pending::<io::Result<()>>()
    });
    assert!(!has_started);
}

#[tokio::test(start_paused = true)]
async fn dropping_serve_does_not_stop_a_server_in_another_task() {
    let locks = LockManager::in_memory();
    let (send, signal) = tokio::sync::oneshot::channel();
    let serve = locks.serve(|stop| {
        send.send(stop).unwrap();
        pending::<io::Result<()>>()
    });
    tokio::time::timeout(SECOND, serve).await.unwrap_err();

    let stop = signal.await.unwrap();
    tokio::time::timeout(60 * SECOND, stop).await.unwrap_err();
}

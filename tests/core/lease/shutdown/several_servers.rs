//! All `serve` calls of a manager stop together.

use super::HOUR;
use super::serve::{SECOND, raise, start_body};
use futures_util::future::try_join_all;
use libc::SIGTERM;
use lock_runtime::{LockManager, StopSignal};
use lock_tests::logs;
use std::future::pending;
use std::io::{self, ErrorKind};
use tokio::time::{Instant, sleep, timeout};

fn manager() -> LockManager {
    logs::capture();
    LockManager::in_memory()
}

fn lines(text: &str) -> usize {
    logs::captured().matches(text).count()
}

async fn idle(stop: StopSignal) -> io::Result<()> {
    stop.await;
    Ok(())
}

async fn endless(_: StopSignal) -> io::Result<()> {
    pending().await
}

async fn signalled(stop: StopSignal) -> io::Result<()> {
    sleep(SECOND).await;
    raise(SIGTERM);
    idle(stop).await
}

async fn failing(_: StopSignal) -> io::Result<()> {
    Err(io::Error::new(ErrorKind::BrokenPipe, "the broker is gone"))
}

#[tokio::test(start_paused = true)]
async fn idle_servers_wait_for_the_requests_and_responses_of_a_busy_one() {
    let locks = manager();
    let (responded, mut response) = tokio::sync::oneshot::channel();
    let request = locks.lock("k").run(|_| sleep(7 * SECOND));
    tokio::spawn(locks.serve(async |stop| {
        signalled(stop).await?;
        sleep(4 * SECOND).await;
        request.await?;
        sleep(SECOND / 2).await;
        responded.send(()).unwrap();
        anyhow::Ok(())
    }));

    try_join_all((0..200).map(|_| locks.serve(idle)))
        .await
        .unwrap();
    response.try_recv().unwrap();
    assert_eq!((lines("shutting down:"), lines("WARN")), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_server_that_ends_stops_the_others_and_passes_on_its_failure() {
    for (ending, expected) in [
        ("returns", None),
        ("fails", Some("cannot consume: the broker is gone")),
        ("panics", Some("a server panicked: as planned")),
    ] {
        let locks = manager();
        tokio::spawn(locks.serve(async move |_| {
            sleep(SECOND).await;
            match ending {
                "returns" => Ok(()),
                "fails" => Err(anyhow::anyhow!("the broker is gone").context("cannot consume")),
                _ => panic!("as planned"),
            }
        }));
        let served = timeout(2 * SECOND, locks.serve(idle)).await.unwrap();
        assert_eq!(served.err().map(|it| it.to_string()).as_deref(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failure_also_stops_a_server_that_has_not_been_polled_yet() {
    let locks = manager();
    let web = locks.serve(idle);
    locks.serve(failing).await.unwrap_err();

    let error = timeout(SECOND, web).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::BrokenPipe);
}

#[tokio::test(start_paused = true)]
async fn an_error_after_the_signal_is_logged_but_not_passed_on() {
    let locks = manager();
    let consumer = locks.serve(async |stop| {
        signalled(stop).await?;
        anyhow::bail!("late")
    });
    let (consumer, web) = tokio::join!(consumer, locks.serve(idle));
    assert_eq!(consumer.unwrap_err().to_string(), "late");
    web.unwrap();
    assert_eq!(lines(r#"server failed error="late""#), 1);
}

#[tokio::test(start_paused = true)]
async fn the_longest_limits_apply_and_each_warns_only_about_its_own_server() {
    let locks = manager();
    start_body(&locks, 100).await;
    let began = Instant::now();
    drop(locks.serve(idle).drain_timeout(HOUR));

    let first = locks.serve(signalled).drain_timeout(9 * SECOND);
    let second = locks.serve(endless).grace_period(40 * SECOND);
    let (first, second) = tokio::try_join!(first, second).unwrap();
    assert_eq!(began.elapsed().as_secs(), 1 + 9 + 40 + 1);
    assert_eq!((first.stopped, second.stopped), (1, 1));
    assert_eq!(lines("was still running"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_is_dropped_when_another_returns_still_warns() {
    let locks = manager();
    let (web, consumer) = (locks.serve(endless), locks.serve(failing));
    let consumer = tokio::spawn(consumer);
    let mut web = Box::pin(web);
    timeout(SECOND, &mut web).await.unwrap_err();
    consumer.await.unwrap().unwrap_err();

    drop(web);
    assert_eq!(lines("was still running"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_later_serve_starts_afresh_and_warns_that_the_manager_is_closed() {
    let locks = manager();
    let mut first = locks.serve(failing);
    (&mut first).await.unwrap_err();
    assert_eq!(lines("has already shut down"), 0);

    let mut later = locks.serve(idle);
    timeout(HOUR, &mut later).await.unwrap_err();
    assert_eq!(lines("has already shut down"), 1);
    raise(SIGTERM);
    later.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_dropped_serve_neither_stops_nor_delays_the_others() {
    let locks = manager();
    let mut web = tokio::spawn(locks.serve(idle));
    timeout(SECOND, locks.serve(endless)).await.unwrap_err();
    timeout(HOUR, &mut web).await.unwrap_err();

    raise(SIGTERM);
    timeout(SECOND, web).await.unwrap().unwrap().unwrap();
    assert_eq!(lines("WARN"), 0);
}

#[tokio::test(start_paused = true)]
async fn after_the_programs_own_shutdown_only_a_signal_stops_the_other_servers() {
    let locks = manager();
    let mut web = tokio::spawn(locks.serve(idle));
    let consumer = locks.serve(async |stop| {
        sleep(SECOND).await;
        locks.shutdown(SECOND).await;
        failing(stop).await
    });
    timeout(2 * SECOND, consumer).await.unwrap().unwrap_err();
    timeout(HOUR, &mut web).await.unwrap_err();

    raise(SIGTERM);
    web.await.unwrap().unwrap();
    assert_eq!(lines("was still running"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_nested_serve_ends_within_its_limits() {
    let locks = manager();
    let outer = locks.serve(async |_| locks.serve(signalled).await.map(drop));
    timeout(8 * SECOND, outer).await.unwrap().unwrap();
    assert_eq!(lines("WARN"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_failed_server_is_logged_without_the_lock_key() {
    let locks = manager();
    let _held = locks.lock("order:secret").acquire().await.unwrap();
    let server = locks.serve(async |_| locks.lock("order:secret").acquire().await.map(drop));
    let error = server.await.unwrap_err();
    assert!(error.to_string().contains("order:secret"), "{error}");

    let log = logs::captured();
    let line = log.lines().find(|it| it.contains("server failed")).unwrap();
    assert!(
        line.contains("is busy") && !line.contains("secret"),
        "{line}"
    );
}

#[tokio::test(start_paused = true)]
async fn try_join_returns_the_original_error_or_panic_in_any_order() {
    #[derive(Debug, thiserror::Error)]
    #[error("the broker is gone")]
    struct Gone;

    for (panics, is_first) in [(false, false), (false, true), (true, false), (true, true)] {
        let locks = manager();
        let joined = tokio::spawn(async move {
            let idle = locks.serve(idle);
            let failing = locks.serve(|_| async move {
                sleep(SECOND).await;
                if panics {
                    std::panic::resume_unwind(Box::new(Gone));
                }
                Err(Gone)
            });
            if is_first {
                tokio::try_join!(biased; failing, idle)
            } else {
                tokio::try_join!(biased; idle, failing)
            }
        });
        let is_original = match joined.await {
            Ok(joined) => joined.unwrap_err().downcast::<Gone>().is_ok(),
            Err(panic) => panic.into_panic().is::<Gone>(),
        };
        assert!(is_original, "panics: {panics}, is first: {is_first}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_serve_that_is_no_longer_polled_does_not_block_the_others() {
    let locks = manager();
    let mut web = tokio::spawn(locks.serve(endless));
    timeout(SECOND, &mut web).await.unwrap_err();
    let mut consumer = locks.serve(failing);
    timeout(SECOND, &mut consumer).await.unwrap_err();

    let error = timeout(HOUR, web).await.unwrap().unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::BrokenPipe);
}

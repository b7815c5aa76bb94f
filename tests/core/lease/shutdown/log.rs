//! A shutdown that has to wait says so once.

use super::serve::{SECOND, start_body};
use lock_runtime::LockManager;
use lock_tests::logs;
use std::time::Duration;

fn lines() -> usize {
    logs::captured()
        .matches("INFO message=shutting down:")
        .count()
}

#[tokio::test(start_paused = true)]
async fn only_a_shutdown_that_waits_logs_a_line() {
    logs::capture();
    let idle = LockManager::in_memory();
    start_body(&idle, 1).await.await.unwrap().unwrap();
    idle.shutdown(20 * SECOND).await;
    let hurried = LockManager::in_memory();
    start_body(&hurried, 8).await;
    hurried.shutdown(Duration::ZERO).await;
    assert_eq!(lines(), 0);

    let locks = LockManager::in_memory();
    start_body(&locks, 8).await;
    let shutdown = tokio::time::timeout(SECOND, locks.shutdown(20 * SECOND));
    shutdown.await.unwrap_err();
    assert_eq!(lines(), 1, "the line comes before the wait");

    locks.shutdown(20 * SECOND).await;
    assert_eq!(lines(), 1);
}

//! What an HTTP client learns about a lock error.

use axum::body::to_bytes;
use axum::http::StatusCode;
use axum::response::Response;
use lock_runtime::{LockManager, distributed_lock};

#[tokio::test]
async fn no_response_reveals_the_lock_key() {
    const KEY: &str = "customer:alice";
    let locks = LockManager::in_memory();
    let _held = locks.lock(KEY).acquire().await.unwrap();
    for locks in [&locks, &LockManager::unavailable()] {
        let error = locks.lock(KEY).acquire().await.unwrap_err();
        assert!(error.to_string().contains(KEY), "{error}");

        let (_, message) = <(StatusCode, String)>::from(error.clone());
        let body = to_bytes(Response::from(error).into_body(), 1024).await;
        assert_eq!(body.unwrap(), message);
        assert!(message.contains("try again"), "{message}");
        assert!(!message.contains(KEY), "{message}");
    }
}

#[tokio::test]
async fn a_skipped_job_and_an_invalid_key_have_their_own_text() {
    let two_am = humantime::parse_rfc3339("2025-01-01T02:00:00Z").unwrap();
    let locks = LockManager::in_memory_at(two_am);
    let done = || locks.lock("done").tick(1).run(|_| async {});
    done().await.unwrap();

    let not_due = locks.lock("job").cron("0 12 * * *").run(|_| async {});
    for (ended, text) in [
        (done().await, "already done\n"),
        (not_due.await, "not due\n"),
        (
            locks.lock("").run(|_| async {}).await,
            "the request cannot be processed\n",
        ),
    ] {
        assert_eq!(<(StatusCode, String)>::from(ended.unwrap_err()).1, text);
    }
}

#[tokio::test]
async fn a_handler_with_on_busy_reports_an_outage() {
    #[distributed_lock(key = "k", on_busy = StatusCode::ACCEPTED)]
    async fn handler() -> StatusCode {
        StatusCode::OK
    }

    let status = LockManager::unavailable().scope(handler()).await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
}

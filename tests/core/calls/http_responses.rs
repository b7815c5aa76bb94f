//! What an HTTP client learns about a lock error.

use axum::body::to_bytes;
use axum::http::StatusCode;
use axum::response::Response;
use lock_runtime::LockManager;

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

//! Calls through a router, which turns their errors into responses.

use super::*;
use axum::http::{Request, StatusCode};
use axum::{Router, body::Body, routing::post};
use tower::ServiceExt;

#[tokio::test]
async fn an_edit_behind_a_router_is_explained_whether_or_not_the_test_checks_the_status() {
    #[distributed_lock(once_per = "replay-route:{id}", ttl = "30s", database = db, transaction = _tx)]
    async fn pay(db: SqlitePool, id: u8, cents: u8) -> Result<(), LockError> {
        Ok(())
    }
    async fn status(db: &SqlitePool, cents: u8) -> StatusCode {
        let db = db.clone();
        let router = Router::new().route("/", post(move || pay(db, 1, cents)));
        let request = Request::post("/").body(Body::empty()).unwrap();
        router.oneshot(request).await.unwrap().status()
    }

    let checked = async |db: &SqlitePool, cents| {
        assert_eq!(status(db, cents).await, 200);
        Ok::<_, Error>(())
    };
    let unchecked = async |db: &SqlitePool| {
        status(db, 60).await;
        Ok::<_, Error>(())
    };
    let recording = Recording::of(async |db| checked(db, 50).await).await;
    let conflict = "`replay-route:1` got `Conflict`";
    recording.assert_fails(unchecked, &[conflict]).await;
    recording
        .assert_fails(
            async |db| checked(db, 60).await,
            &[conflict, "The calls panicked"],
        )
        .await;
}

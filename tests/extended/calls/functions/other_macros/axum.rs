//! Axum handlers in a real router.
// `debug_handler` generates such code.
#![allow(clippy::diverging_sub_expression, clippy::unused_async)]

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router, debug_handler};
use lock_runtime::distributed_lock;
use tower::ServiceExt;

use crate::calls::functions::other_macros::{LockError, LockManager, Outcome, assert_holds};

#[derive(Clone)]
struct App {
    locks: LockManager,
}

/// The error type of the service.
enum Failure {
    Lock(LockError),
}

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        Self::Lock(error)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let Self::Lock(error) = self;
        error.into_response()
    }
}

#[distributed_lock(key = "order:{id}", ttl = "8s", manager = app.locks)]
async fn handler(Path(id): Path<u64>, State(app): State<App>) -> Result<String, Failure> {
    assert_holds("order:7");
    Ok(id.to_string())
}

#[distributed_lock(key = "order:{id}", ttl = "8s", manager = app.locks)]
#[debug_handler(state = App)]
async fn above_debug(
    Path(id): Path<u64>,
    State(app): State<App>,
) -> Result<impl IntoResponse, Failure> {
    assert_holds("order:7");
    Ok(id.to_string())
}

#[debug_handler(state = App)]
#[distributed_lock(key = "order:{id}", ttl = "8s", manager = app.locks)]
async fn below_debug(
    Path(id): Path<u64>,
    State(app): State<App>,
) -> Result<impl IntoResponse, Failure> {
    assert_holds("order:7");
    Ok(id.to_string())
}

/// The return type hides a `Result`.
#[distributed_lock(key = "order:{id}", ttl = "8s", manager = app.locks)]
async fn impl_trait(Path(id): Path<u64>, State(app): State<App>) -> impl IntoResponse {
    assert_holds("order:7");
    if id == 0 {
        return Err(Failure::from(
            lock_runtime::installed().expect_err("no manager is installed"),
        ));
    }
    Ok((StatusCode::OK, id.to_string()))
}

#[distributed_lock(key = "order:{id}", ttl = "8s", manager = app.locks)]
async fn response(Path(id): Path<u64>, State(app): State<App>) -> Response {
    assert_holds("order:7");
    id.to_string().into_response()
}

#[distributed_lock(key = "order:{id}", ttl = "8s", manager = app.locks)]
async fn status_error(Path(id): Path<u64>, State(app): State<App>) -> Result<String, StatusCode> {
    assert_holds("order:7");
    Ok(id.to_string())
}

#[distributed_lock(key = "order:{id}", ttl = "8s", manager = app.locks)]
async fn response_error(Path(id): Path<u64>, State(app): State<App>) -> Result<String, Response> {
    assert_holds("order:7");
    Ok(id.to_string())
}

#[distributed_lock(key = "order:{id}", ttl = "8s", manager = app.locks)]
async fn with_three_extractors(
    Path((id, name)): Path<(u64, String)>,
    State(app): State<App>,
    Json(mut lines): Json<Vec<u64>>,
) -> Result<Json<Vec<u64>>, LockError> {
    assert_holds("order:7");
    assert_eq!(name, "seven");
    lines.push(id);
    Ok(Json(lines))
}

fn router(app: App) -> Router {
    Router::new()
        .route("/handler/{id}", get(handler))
        .route("/above/{id}", get(above_debug))
        .route("/below/{id}", get(below_debug))
        .route("/impl_trait/{id}", get(impl_trait))
        .route("/response/{id}", get(response))
        .route("/status_error/{id}", get(status_error))
        .route("/response_error/{id}", get(response_error))
        .route("/two/{id}/{name}", post(with_three_extractors))
        .with_state(app)
}

async fn send(router: &Router, request: Request<Body>) -> (StatusCode, String) {
    let Ok(response) = router.clone().oneshot(request).await;
    let status = response.status();
    let body = axum::body::to_bytes(response.into_body(), 1024).await;
    let body = body.expect("a short body");
    (status, String::from_utf8_lossy(&body).into_owned())
}

async fn get_from(router: &Router, path: &str) -> (StatusCode, String) {
    let request = Request::get(path).body(Body::empty());
    send(router, request.expect("a request")).await
}

const HANDLERS: [&str; 7] = [
    "handler",
    "above",
    "below",
    "impl_trait",
    "response",
    "status_error",
    "response_error",
];

#[tokio::test]
async fn handlers_run_under_their_lock() {
    let locks = LockManager::in_memory();
    let router = router(App {
        locks: locks.clone(),
    });
    for handler in HANDLERS {
        let (status, body) = get_from(&router, &format!("/{handler}/7")).await;
        assert_eq!((status, &*body), (StatusCode::OK, "7"), "{handler}");
    }
    assert_eq!(locks.stats().acquired, HANDLERS.len() as u64);
}

#[tokio::test]
async fn a_busy_lock_returns_429_from_every_handler() -> Outcome<()> {
    let locks = LockManager::in_memory();
    let router = router(App {
        locks: locks.clone(),
    });
    let request = locks.lock("order:7").ttl(std::time::Duration::from_secs(8));
    let _lease = request.acquire().await?;
    for handler in HANDLERS {
        let (status, _) = get_from(&router, &format!("/{handler}/7")).await;
        assert_eq!(status, StatusCode::TOO_MANY_REQUESTS, "{handler}");
    }
    Ok(())
}

#[tokio::test]
async fn an_outage_returns_503_from_every_handler() {
    let router = router(App {
        locks: LockManager::unavailable(),
    });
    for handler in HANDLERS {
        let (status, _) = get_from(&router, &format!("/{handler}/7")).await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{handler}");
    }
}

#[tokio::test]
async fn handlers_can_destructure_their_extractors() {
    let router = router(App {
        locks: LockManager::in_memory(),
    });
    let request = Request::post("/two/7/seven")
        .header("content-type", "application/json")
        .body(Body::from("[1,2]"))
        .expect("a request");
    let response = send(&router, request).await;
    assert_eq!(response, (StatusCode::OK, "[1,2,7]".to_owned()));
}

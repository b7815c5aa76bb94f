//! The middleware of `docs/recipes/disconnects.md`, as printed, and a stall with and without it.

mod stall;

use axum::body::Body;
use axum::extract::{FromRequestParts, Path};
use axum::http::{HeaderMap, request::Parts};
use axum::routing::post;
use futures_util::FutureExt;
use lock_runtime::{LockError, distributed_lock};
use lock_tests::{DEADLINE, eventually, logs};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::SeqCst};
use tokio::io::AsyncWriteExt;
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tower::ServiceExt;

include!("middleware.rs");

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_handler_recovers_from_a_stall_with_or_without_a_concurrency_limit() {
    for limit in [40, 10_000] {
        let limited = |router: Router| router.layer(GlobalConcurrencyLimitLayer::new(limit));
        let outcome = stall::run(&LockManager::in_memory(), "handler", limited).await;
        assert!(outcome.failed <= 200 && outcome.cut_off == 0, "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn behind_the_middleware_a_stall_cuts_off_nothing_and_keeps_the_limit() {
    for route in ["handler", "method"] {
        let locks = LockManager::in_memory();
        let outcome = stall::run(&locks, route, |it| finish_requests(it, locks.clone())).await;
        assert_eq!((outcome.cut_off, outcome.most_at_once), (0, 40));
        assert!(outcome.failed <= 200, "{outcome:?}");
    }
}

tokio::task_local!(static TENANT: u8);

#[derive(Clone)]
struct Shop {
    writes: Arc<AtomicU8>,
    /// Lets a body make its second write.
    gate: Arc<Semaphore>,
}

impl Shop {
    async fn write_twice(&self) -> Result<(), LockError> {
        self.writes.store(1, SeqCst);
        self.gate.acquire().await.unwrap().forget();
        lock_runtime::assert_held();
        self.writes.store(TENANT.get(), SeqCst);
        Ok(())
    }

    #[distributed_lock(key = "seat", wait = "30s", max_hold = "1m")]
    async fn method(&self) -> Result<(), LockError> {
        self.write_twice().await
    }
}

struct Session(Shop);

impl FromRequestParts<Shop> for Session {
    type Rejection = ();

    async fn from_request_parts(_: &mut Parts, shop: &Shop) -> Result<Self, ()> {
        Ok(Self(shop.clone()))
    }
}

const SHAPES: [&str; 7] = [
    "function", "method", "builder", "generic", "webhook", "session", "handler",
];

/// Each route writes 1, and then the task-local 7.
fn shapes(shop: &Shop) -> Router {
    static SHOP: std::sync::Mutex<Option<Shop>> = std::sync::Mutex::new(None);

    #[distributed_lock(key = "seat", wait = "30s", max_hold = "1m")]
    async fn function(shop: Shop) -> Result<(), LockError> {
        shop.write_twice().await
    }
    async fn builder(State(shop): State<Shop>) -> Result<(), LockError> {
        let lock = lock_runtime::installed()?.lock("seat").wait(DEADLINE);
        lock.run(|_| shop.write_twice()).await?
    }
    #[distributed_lock(key = "seat", wait = "30s", max_hold = "1m")]
    async fn generic<S: Into<Shop>>(State(shop): State<S>) -> Result<(), LockError> {
        let shop = shop.into();
        shop.write_twice().await
    }
    #[distributed_lock(key = "seat", wait = "30s", max_hold = "1m")]
    async fn webhook(_: HeaderMap, _: Bytes) -> Result<(), LockError> {
        let shop = SHOP.lock().unwrap().clone().unwrap();
        shop.write_twice().await
    }
    #[distributed_lock(key = "seat", wait = "30s", max_hold = "1m")]
    async fn session(session: Session) -> Result<(), LockError> {
        session.0.write_twice().await
    }
    #[distributed_lock(key = "seat", wait = "30s", max_hold = "1m")]
    async fn handler(State(shop): State<Shop>) -> Result<(), LockError> {
        shop.write_twice().await
    }

    *SHOP.lock().unwrap() = Some(shop.clone());
    Router::new()
        .route("/function", post(|State(shop)| function(shop)))
        .route(
            "/method",
            post(async |shop: State<Shop>| shop.method().await),
        )
        .route("/builder", post(builder))
        .route("/generic", post(generic::<Shop>))
        .route("/webhook", post(webhook))
        .route("/session", post(session))
        .route("/handler", post(handler))
        .layer(from_fn(|request, next: Next| {
            TENANT.scope(7, next.run(request))
        }))
        .with_state(shop.clone())
}

/// Counts the requests that the server has dropped or finished.
struct Ended(Arc<AtomicU8>);

impl Drop for Ended {
    fn drop(&mut self) {
        self.0.fetch_add(1, SeqCst);
    }
}

#[tokio::test]
async fn each_shape_finishes_with_its_task_locals_after_a_disconnect() {
    logs::capture();
    let shop = Shop {
        writes: Arc::default(),
        gate: Arc::new(Semaphore::new(0)),
    };
    let ended = Arc::new(AtomicU8::new(0));
    let counter = Arc::clone(&ended);
    let count = from_fn(move |request, next: Next| {
        let ended = Ended(Arc::clone(&counter));
        next.run(request).inspect(move |_| drop(ended))
    });
    let app = finish_requests(shapes(&shop), LockManager::in_memory()).layer(count);
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, app).into_future());

    for shape in SHAPES {
        let mut client = tokio::net::TcpStream::connect(address).await.unwrap();
        let request = format!("POST /{shape} HTTP/1.1\r\nHost: shop\r\nContent-Length: 0\r\n\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
        eventually(DEADLINE, shape, || shop.writes.load(SeqCst) == 1).await;

        drop(client);
        eventually(DEADLINE, "axum drops it", || ended.swap(0, SeqCst) == 1).await;
        shop.gate.add_permits(1);
        eventually(DEADLINE, shape, || shop.writes.load(SeqCst) == 7).await;
    }
    assert!(!logs::captured().contains("WARN"), "{}", logs::captured());
}

fn to(path: &str) -> Request {
    Request::post(path).body(Body::empty()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn abandoned_requests_of_all_routes_count_against_the_limit_until_a_shutdown_has_awaited_them()
 {
    #[distributed_lock(key = "seat:{id}", max_hold = "1m")]
    async fn slow(Path(id): Path<u8>) -> Result<(), LockError> {
        sleep(SECOND * 50).await;
        Ok(())
    }

    let routes = Router::new().route("/a/{id}", post(slow));
    let locks = LockManager::in_memory();
    let app = finish_requests(routes.route("/b/{id}", post(slow)), locks.clone());
    for id in 0..40 {
        let response = app.clone().oneshot(to(&format!("/a/{id}")));
        timeout(SECOND, response).await.unwrap_err();
    }

    let shed = app.oneshot(to("/b/40")).await.unwrap();
    assert_eq!(shed.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(locks.shutdown(SECOND * 60).await.stopped, 0);
    assert_eq!((locks.stats().acquired, locks.stats().cancelled), (40, 0));
}

#[tokio::test]
async fn it_keeps_the_span_and_passes_a_panic_on() {
    let _logger = tracing::subscriber::set_default(tracing_subscriber::registry());
    let panics = async || -> StatusCode {
        std::panic::panic_any(tracing::Span::current().metadata().unwrap().name())
    };
    let app = finish_requests(
        Router::new().route("/", post(panics)),
        LockManager::in_memory(),
    );

    let response = app
        .oneshot(to("/"))
        .instrument(tracing::info_span!("request"));
    let panic = AssertUnwindSafe(response).catch_unwind().await.unwrap_err();
    assert_eq!(panic.downcast_ref(), Some(&"request"));
}

/// A request whose body never arrives.
fn stalled_upload() -> Request {
    let chunks = futures_util::stream::pending::<std::io::Result<Bytes>>();
    Request::post("/").body(Body::from_stream(chunks)).unwrap()
}

fn echo() -> Router {
    let routes = Router::new().route("/", post(async |body: Bytes| body));
    finish_requests(routes, LockManager::in_memory())
}

#[tokio::test(start_paused = true)]
async fn stalled_uploads_block_no_write_below_their_own_limit_and_end_in_time() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let logger = tracing_subscriber::fmt().with_writer(Arc::new(log.reopen().unwrap()));
    let _logger = tracing::subscriber::set_default(logger.finish());

    let (app, mut uploads) = (echo(), Vec::new());
    let status = async || app.clone().oneshot(to("/")).await.unwrap().status();
    for _ in 0..256 {
        assert_eq!(status().await, StatusCode::OK);
        uploads.push(tokio::spawn(app.clone().oneshot(stalled_upload())));
        sleep(SECOND / 1000).await;
    }
    assert_eq!(status().await, StatusCode::SERVICE_UNAVAILABLE);
    let lines = std::fs::read_to_string(log.path()).unwrap();
    assert!(lines.contains("too many requests at once"), "{lines}");

    for upload in uploads {
        let response = upload.await.unwrap().unwrap();
        assert_eq!(response.status(), StatusCode::REQUEST_TIMEOUT);
    }
    assert_eq!(status().await, StatusCode::OK);
}

#[tokio::test]
async fn a_body_arrives_whole_or_gets_413() {
    let send = async |size| {
        let request = Request::post("/").body(Body::from(vec![7; size]));
        echo().oneshot(request.unwrap()).await.unwrap()
    };

    let limit = 2 << 20;
    let echoed = axum::body::to_bytes(send(limit).await.into_body(), usize::MAX);
    assert!(echoed.await.unwrap() == vec![7; limit]);
    let status = send(limit + 1).await.status();
    assert_eq!(status, StatusCode::PAYLOAD_TOO_LARGE);
}

#[tokio::test]
async fn the_limit_of_the_application_still_applies_and_a_route_cannot_exceed_the_middlewares() {
    let status = async |app: Router, size| {
        let request = Request::post("/").body(Body::from(vec![7; size]));
        app.oneshot(request.unwrap()).await.unwrap().status()
    };

    let small = echo().layer(DefaultBodyLimit::max(16 << 10));
    assert_eq!(status(small.clone(), 16 << 10).await, StatusCode::OK);
    assert_eq!(status(small, 1 << 20).await, StatusCode::PAYLOAD_TOO_LARGE);

    let upload = post(async |_: Bytes| ()).layer(DefaultBodyLimit::disable());
    let unlimited = finish_requests(Router::new().route("/", upload), LockManager::in_memory());
    let unlimited = unlimited.layer(DefaultBodyLimit::disable());
    let too_large = status(unlimited, MAX_BODY_BYTES + 1).await;
    assert_eq!(too_large, StatusCode::PAYLOAD_TOO_LARGE);
}

#[tokio::test]
async fn a_whole_request_runs_although_its_client_closes_at_once() {
    const SIZE: usize = 20_000;

    let runs = Arc::new(AtomicU8::new(0));
    let count = async |State(runs): State<Arc<AtomicU8>>, body: Bytes| {
        runs.fetch_add(u8::from(body.len() == SIZE), SeqCst);
    };
    let routes = Router::new().route("/", post(count));
    let app = finish_requests(
        routes.with_state(Arc::clone(&runs)),
        LockManager::in_memory(),
    );
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, app).into_future());

    let head = format!("POST / HTTP/1.1\r\nHost: shop\r\nContent-Length: {SIZE}\r\n\r\n");
    let request = head + &"7".repeat(SIZE);
    for _ in 0..20 {
        let mut client = tokio::net::TcpStream::connect(address).await.unwrap();
        client.write_all(request.as_bytes()).await.unwrap();
    }
    eventually(DEADLINE, "all requests run", || runs.load(SeqCst) == 20).await;
}

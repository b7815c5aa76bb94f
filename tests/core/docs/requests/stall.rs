//! A handler gets 80 requests a second from clients that give up after 1 s. Its database serves 100 a second, and stalls for
//! the first 5 s. The benchmark `stall` uses this file too.

use axum::body::Body;
use axum::extract::{Path, Request, State};
use axum::http::StatusCode;
use axum::{Router, routing::post};
use lock_runtime::{LockManager, distributed_lock};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{interval, sleep, timeout};
use tower::ServiceExt;

const SECOND: Duration = Duration::from_secs(1);
const RATE: u32 = 80;
const CONNECTIONS: u32 = 10;

struct Database {
    pool: Semaphore,
    started: AtomicUsize,
    finished: AtomicUsize,
    most_at_once: AtomicUsize,
}

impl Database {
    async fn write(&self) {
        let started = self.started.fetch_add(1, SeqCst) + 1;
        let running = started.saturating_sub(self.finished.load(SeqCst));
        self.most_at_once.fetch_max(running, SeqCst);

        let _connection = self.pool.acquire().await;
        sleep(SECOND / 10).await;
        self.finished.fetch_add(1, SeqCst);
    }

    #[distributed_lock(key = "seat:{id}", max_hold = "30s")]
    async fn buy(&self, id: u32) -> Result<(), StatusCode> {
        self.write().await;
        Ok(())
    }
}

#[distributed_lock(key = "seat:{id}")]
async fn handler(db: State<Arc<Database>>, Path(id): Path<u32>) -> Result<(), StatusCode> {
    db.write().await;
    Ok(())
}

async fn method(db: State<Arc<Database>>, Path(id): Path<u32>) -> Result<(), StatusCode> {
    db.buy(id).await
}

#[derive(Debug)]
pub(crate) struct Outcome {
    /// How many of the 1,600 requests after the stall have failed.
    pub(crate) failed: usize,
    pub(crate) cut_off: usize,
    pub(crate) most_at_once: usize,
}

/// `route` is `handler`, which has the attribute, or `method`, which calls a method that has it.
pub(crate) async fn run(
    locks: &LockManager,
    route: &str,
    with_layers: impl FnOnce(Router) -> Router,
) -> Outcome {
    let db = Arc::new(Database {
        pool: Semaphore::new(0),
        started: 0.into(),
        finished: 0.into(),
        most_at_once: 0.into(),
    });
    let router = Router::new()
        .route("/handler/{id}", post(handler))
        .route("/method/{id}", post(method));
    let router = with_layers(router.with_state(Arc::clone(&db)));

    let (mut arrivals, mut clients) = (interval(SECOND / RATE), Vec::new());
    for id in 0..25 * RATE {
        arrivals.tick().await;
        if id == 5 * RATE {
            db.pool.add_permits(CONNECTIONS as usize);
            clients.clear();
        }
        let request = Request::post(format!("/{route}/{id}")).body(Body::empty());
        let response = locks.scope(router.clone().oneshot(request.unwrap()));
        clients.push(tokio::spawn(timeout(SECOND, response)));
    }

    let mut failed = 0;
    for client in clients {
        let response = client.await.unwrap();
        failed += usize::from(!response.is_ok_and(|it| it.unwrap().status().is_success()));
    }
    locks.shutdown(SECOND * 60).await;
    Outcome {
        failed,
        cut_off: db.started.load(SeqCst) - db.finished.load(SeqCst),
        most_at_once: db.most_at_once.load(SeqCst),
    }
}

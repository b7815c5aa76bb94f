use std::panic::resume_unwind;

use axum::error_handling::HandleErrorLayer;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::{Router, http::StatusCode};
use lock_runtime::LockManager;
use tower::{ServiceBuilder, limit::GlobalConcurrencyLimitLayer};
use tracing::Instrument;

async fn finish(State(locks): State<LockManager>, request: Request, next: Next) -> Response {
    let work = locks.scope(next.run(request)).in_current_span();
    match tokio::spawn(work).await {
        Ok(response) => response,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        Err(_) => StatusCode::SERVICE_UNAVAILABLE.into_response(),
    }
}

fn finish_requests(writes: Router, locks: LockManager) -> Router {
    let overloaded = |_| async { StatusCode::SERVICE_UNAVAILABLE };
    writes.layer(
        ServiceBuilder::new()
            .layer(from_fn_with_state(locks, finish))
            .layer(HandleErrorLayer::new(overloaded))
            .load_shed()
            .layer(GlobalConcurrencyLimitLayer::new(40)),
    )
}

//! The HTTP routes, and the status code for each error.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::middleware::from_fn;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use lock_runtime::IdempotencyKey;
use metrics_exporter_prometheus::PrometheusHandle;
use serde::Serialize;

use crate::shop::{CheckoutError, Declined, Order, Shop};
use crate::{lock_only, metrics, store};

#[derive(Clone)]
pub(crate) struct AppState {
    pub(crate) shop: Arc<Shop>,
    pub(crate) is_lock_only: bool,
}

pub(crate) fn routes(state: AppState, prometheus: PrometheusHandle) -> Router {
    // These routes need neither the lock servers nor the database.
    let monitoring = Router::new()
        .route("/live", get(live))
        .route("/metrics", get(metrics_page))
        .with_state(prometheus);
    Router::new()
        .route("/v1/checkout", post(checkout))
        .route("/v1/products/{id}", get(product))
        .route_layer(from_fn(metrics::record_request))
        .route("/ready", get(ready))
        .with_state(state)
        .merge(monitoring)
}

#[derive(Serialize)]
struct Product {
    stock: i64,
    sold: i64,
}

/// An invalid `Idempotency-Key` gets 400. A request without one is not safe to retry, so your copy should require it.
async fn checkout(
    State(state): State<AppState>,
    id: Option<IdempotencyKey>,
    Json(order): Json<Order>,
) -> Result<Response, CheckoutError> {
    let outcome = match id {
        Some(id) if state.is_lock_only => lock_only::checkout_once(state.shop, id, order).await?,
        None if state.is_lock_only => lock_only::checkout(state.shop, order).await?,
        Some(id) => state.shop.checkout_once(id, order).await?,
        None => Ok(state.shop.checkout(order).await?),
    };
    Ok(outcome.map(Json).into_response())
}

async fn product(
    State(state): State<AppState>,
    Path(id): Path<i64>,
) -> Result<Response, CheckoutError> {
    let found = store::stock_and_sold(&state.shop.pool, id).await?;
    let product = found.map(|(stock, sold)| Json(Product { stock, sold }));
    Ok(product.ok_or(Declined::NoSuchProduct).into_response())
}

async fn ready(State(state): State<AppState>) -> (StatusCode, &'static str) {
    if state.shop.locks.ready().await {
        (StatusCode::OK, "ready\n")
    } else {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            "too few lock servers answer\n",
        )
    }
}

/// The liveness probe. It ignores the lock servers and the database, because restarting this service would not fix them.
async fn live() -> &'static str {
    "live\n"
}

async fn metrics_page(State(prometheus): State<PrometheusHandle>) -> impl IntoResponse {
    let format = "text/plain; version=0.0.4; charset=utf-8";
    ([(header::CONTENT_TYPE, format)], prometheus.render())
}

impl IntoResponse for Declined {
    fn into_response(self) -> Response {
        match self {
            Self::NoSuchProduct => (StatusCode::NOT_FOUND, "no such product\n").into_response(),
            Self::SoldOut => (StatusCode::CONFLICT, "sold out\n").into_response(),
        }
    }
}

impl IntoResponse for CheckoutError {
    fn into_response(self) -> Response {
        match self {
            Self::Declined(reason) => reason.into_response(),
            // With the `axum` feature, the response has the status from `LockError::http_status`, plus `Retry-After` if
            // the lock is busy.
            Self::Lock(error) => error.into_response(),
            Self::Database(error) => {
                tracing::error!(%error, "a database query failed");
                StatusCode::INTERNAL_SERVER_ERROR.into_response()
            }
        }
    }
}

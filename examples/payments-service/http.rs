//! The HTTP routes, and the status code for each error.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::from_fn;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use metrics_exporter_prometheus::PrometheusHandle;
use serde::Serialize;

use crate::shop::{CheckoutError, Order, Sale, Shop};
use crate::{lock_only, metrics, store};

const MAX_KEY_LENGTH: usize = 255;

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

async fn checkout(
    State(state): State<AppState>,
    headers: HeaderMap,
    Json(order): Json<Order>,
) -> Result<Json<Sale>, Response> {
    let sale = match idempotency_key(&headers) {
        Ok(Some(key)) if state.is_lock_only => {
            lock_only::checkout_once(state.shop, key, order).await
        }
        Ok(None) if state.is_lock_only => lock_only::checkout(state.shop, order).await,
        Ok(Some(key)) => state.shop.checkout_once(key, order).await,
        Ok(None) => state.shop.checkout(order).await,
        Err(message) => return Err((StatusCode::BAD_REQUEST, message).into_response()),
    };
    sale.map(Json).map_err(IntoResponse::into_response)
}

/// Reads the optional `Idempotency-Key` header. An invalid key is rejected rather than ignored, because the client
/// relies on it to make retries safe.
fn idempotency_key(headers: &HeaderMap) -> Result<Option<String>, String> {
    let mut values = headers.get_all("idempotency-key").iter();
    let Some(value) = values.next() else {
        return Ok(None);
    };
    match (value.to_str(), values.next()) {
        (Ok(key), None) if (1..=MAX_KEY_LENGTH).contains(&key.len()) => Ok(Some(key.to_owned())),
        _ => Err(format!(
            "send one Idempotency-Key with 1 to {MAX_KEY_LENGTH} ASCII characters\n"
        )),
    }
}

async fn product(
    State(state): State<AppState>,
    Path(id): Path<i64>,
) -> Result<Json<Product>, CheckoutError> {
    let found = store::stock_and_sold(&state.shop.pool, id).await?;
    let (stock, sold) = found.ok_or(CheckoutError::NoSuchProduct)?;
    Ok(Json(Product { stock, sold }))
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

impl IntoResponse for CheckoutError {
    fn into_response(self) -> Response {
        match self {
            Self::NoSuchProduct => (StatusCode::NOT_FOUND, "no such product\n").into_response(),
            Self::SoldOut => (StatusCode::CONFLICT, "sold out\n").into_response(),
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

use std::time::Duration;

use sqlx::postgres::PgPoolOptions;

async fn open_database(url: &str) -> anyhow::Result<sqlx::PgPool> {
    let db = PgPoolOptions::new()
        .acquire_timeout(Duration::from_secs(3)) // below `wait` and your clients' timeout
        .connect(url)
        .await?;

    lock_runtime::transaction::create_table(&db).await?;
    Ok(db)
}

use axum::extract::{Extension, Json, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use lock_runtime::LockError;

/// Your authentication middleware inserts this into the request's extensions.
#[derive(Clone)]
struct Customer(i64);

#[derive(serde::Deserialize)]
struct Order {
    cents: u32,
}

async fn purchase(
    State(db): State<PgPool>,
    Extension(Customer(customer)): Extension<Customer>,
    id: IdempotencyKey,
    Json(order): Json<Order>,
) -> Result<StatusCode, AppError> {
    match debit(db, customer, id, order.cents).await? {
        Ok(()) => Ok(StatusCode::OK),
        Err(Declined::LowBalance) => Ok(StatusCode::PAYMENT_REQUIRED),
    }
}

enum AppError {
    Lock(LockError),
    Other(anyhow::Error),
}

impl From<anyhow::Error> for AppError {
    fn from(error: anyhow::Error) -> Self {
        match error.downcast() {
            Ok(error) => Self::Lock(error),
            Err(error) => Self::Other(error),
        }
    }
}

impl IntoResponse for AppError {
    fn into_response(self) -> Response {
        match self {
            Self::Lock(error) => error.into_response(),
            Self::Other(error) => {
                tracing::error!("request failed: {error:#}");
                StatusCode::INTERNAL_SERVER_ERROR.into_response()
            }
        }
    }
}

fn payment_routes(db: PgPool) -> axum::Router {
    axum::Router::new()
        .route("/purchase", axum::routing::post(purchase))
        .with_state(db)
}

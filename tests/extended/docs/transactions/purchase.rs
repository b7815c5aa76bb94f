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

/// Your authentication middleware inserts this into the request's extensions.
#[derive(Clone)]
struct Customer(i64);

#[derive(serde::Deserialize)]
struct Order {
    cents: u32,
}

async fn purchase(
    State(bank): State<Bank>,
    Extension(Customer(customer)): Extension<Customer>,
    id: IdempotencyKey,
    Json(order): Json<Order>,
) -> Result<Response, PayError> {
    match bank.debit(customer, &id, order.cents).await? {
        Ok(balance) => Ok(Json(balance).into_response()),
        Err(Declined::LowBalance) => Ok(StatusCode::PAYMENT_REQUIRED.into_response()),
    }
}

impl IntoResponse for PayError {
    fn into_response(self) -> Response {
        match self {
            Self::Lock(error) => error.into_response(),
            Self::Sql(error) => {
                tracing::error!("query failed: {error}");
                StatusCode::INTERNAL_SERVER_ERROR.into_response()
            }
        }
    }
}

fn payment_routes(pool: PgPool) -> axum::Router {
    axum::Router::new()
        .route("/purchase", axum::routing::post(purchase))
        .with_state(Bank { pool })
}

//! The axum service of `docs/payments.md`.

mod pay;
mod payment;
mod shop;
mod stop;

use axum::http::{HeaderMap, StatusCode};
use axum::{Json, Router, extract::State, response::Result, routing::post};
use lock_runtime::{LockManager, install};
use pay::pay;
use payment::{Payment, Receipt, status};
use shop::{Shop, authenticate};
use stop::{serve_then_shut_down, sigterm};

#[derive(serde::Deserialize)]
struct Order {
    cents: u32,
}

async fn handle(
    State(shop): State<Shop>,
    headers: HeaderMap,
    Json(order): Json<Order>,
) -> Result<Json<Receipt>> {
    let header = |name| headers.get(name)?.to_str().ok();
    let customer = header("authorization").and_then(authenticate);
    let customer = customer.ok_or(StatusCode::UNAUTHORIZED)?;
    let key = header("idempotency-key").unwrap_or_default();
    let payment = Payment::new(customer, key, order.cents).ok_or((
        StatusCode::BAD_REQUEST,
        "send an Idempotency-Key of 1 to 255 characters",
    ))?;
    match pay(shop, payment).await {
        Ok(Receipt::Declined) => Err(StatusCode::PAYMENT_REQUIRED.into()),
        Ok(receipt) => Ok(Json(receipt)),
        Err(error) => {
            eprintln!("payment failed: {error:#}");
            Err(match StatusCode::from_u16(status(&error)) {
                Ok(busy @ StatusCode::TOO_MANY_REQUESTS) => (busy, [("retry-after", "1")]).into(),
                other => other.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR).into(),
            })
        }
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let locks = LockManager::from_env()?;
    install(locks.clone())?;
    let routes = Router::new().route("/pay", post(handle));
    let routes = routes.with_state(Shop::from_env().await?);
    let listener = tokio::net::TcpListener::bind(std::env::var("LISTEN")?).await?;
    let server = axum::serve(listener, routes).with_graceful_shutdown(sigterm()?);
    serve_then_shut_down(server, &locks).await
}

//! The axum service of `docs/recipes/card-payments.md`.
//!
//! Like the [IETF draft for `Idempotency-Key`](https://datatracker.ietf.org/doc/draft-ietf-httpapi-idempotency-key-header/), it
//! returns 400 for a missing key, and 422 for a key that is reused for another order. It differs in these cases:
//!
//! | case | the draft | here |
//! |---|---|---|
//! | The first request is still running. | 409 | The retry waits for the result, and gets 429 with `Retry-After` if that takes too long. |
//! | The first request has failed. | the same error again | Only `Ok` is stored, so the body runs again. |
//! | the key | a structured string, in quotes | 1 to 255 bytes, with or without quotes. Escapes and parameters are not parsed. |
//! | the body of an error | a problem description, with a link | plain text, or empty |

mod pay;
mod payment;
mod provider;
mod serve;
mod shop;
mod stop;
mod wallet;

use axum::http::{HeaderMap, StatusCode};
use axum::{Json, Router, extract::State, routing::post};
use lock_runtime::{IdempotencyKey, LockManager, install, stop_signal};
use payment::{Outcome, Payment, status};
use serve::{accept, start};
use shop::{Shop, authenticate, setting};
use stop::serve_then_shut_down;

#[derive(serde::Deserialize)]
struct Order {
    cents: u32,
}

async fn handle(
    State(shop): State<Shop>,
    headers: HeaderMap,
    key: IdempotencyKey,
    Json(order): Json<Order>,
) -> axum::response::Result<Json<Outcome>> {
    let header = |name| headers.get(name)?.to_str().ok();
    // `authenticate` is only a stand-in. Replace it with your own check.
    let customer = header("authorization").and_then(authenticate);
    let customer = customer.ok_or(StatusCode::UNAUTHORIZED)?;
    let payment = Payment::new(customer, &key, order.cents);
    match accept(shop, payment).await {
        Ok(Outcome::Declined) => Err(StatusCode::PAYMENT_REQUIRED.into()),
        Ok(Outcome::GivenUp) => Err(StatusCode::GONE.into()),
        Ok(outcome) => Ok(Json(outcome)),
        Err(error) => Err(match StatusCode::from_u16(status(&error)) {
            Ok(busy @ StatusCode::TOO_MANY_REQUESTS) => (busy, [("retry-after", "1")]).into(),
            other => other.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR).into(),
        }),
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let locks = LockManager::from_env()?;
    install(locks.clone())?;
    let shop = start(&locks).await?;
    let routes = Router::new().route("/pay", post(handle));
    let routes = routes.with_state(shop.clone());
    let listener = tokio::net::TcpListener::bind(setting("LISTEN")?).await?;
    let server = axum::serve(listener, routes).with_graceful_shutdown(stop_signal()?);
    serve_then_shut_down(server.into_future(), &shop, &locks).await
}

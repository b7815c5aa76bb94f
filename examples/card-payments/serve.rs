//! Startup, concurrency limits and metrics, shared by the axum, actix and tonic services.

use std::sync::Arc;

use anyhow::Result;
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Router, routing::get};
use lock_runtime::LockManager;
use tokio::net::TcpListener;

use crate::pay::{finish_open_payments, pay};
use crate::payment::{Outcome, Payment, TooMany};
use crate::shop::{Shop, setting};
use crate::wallet::pay_from_balance;

/// Sets up logging, connects to the database and starts the recovery job. If `METRICS` is set, also serves `/metrics`
/// on that address.
pub(crate) async fn start(locks: &LockManager) -> Result<Shop> {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    let shop = Shop::from_env().await?;
    tokio::spawn(locks.repeat_with(shop.clone(), finish_open_payments));
    if let Ok(address) = setting("METRICS") {
        let routes = Router::new()
            .route("/metrics", get(gauge))
            .with_state(shop.clone());
        tokio::spawn(axum::serve(TcpListener::bind(address).await?, routes).into_future());
    }
    Ok(shop)
}

/// Runs a payment, or rejects it if too many are in progress. The payment gets its own task, so that a client
/// disconnect does not cancel it and leave it to the recovery job.
pub(crate) async fn accept(shop: Shop, payment: Payment) -> Result<Outcome> {
    // To demonstrate both recipes, customers whose number ends in 1 pay from their balance, and all others by card.
    let is_debit = payment.customer % 10 == 1;
    let slots = if is_debit {
        &shop.debit_slots
    } else {
        &shop.card_slots
    };
    let permit = Arc::clone(slots).try_acquire_owned().or(Err(TooMany))?;
    let paying = tokio::spawn(async move {
        let id = payment.id.clone();
        let paid = if is_debit {
            pay_from_balance(shop, payment).await
        } else {
            pay(shop, payment).await
        };
        drop(permit);
        paid.inspect_err(|error| tracing::error!(payment.id = id, "payment failed: {error:#}"))
    });
    paying.await?
}

/// Reports the age of the oldest open payment. The value comes from the database, because the recovery job may be
/// running on another replica.
async fn gauge(State(shop): State<Shop>) -> Result<String, StatusCode> {
    let oldest = "SELECT coalesce(extract(epoch FROM now() - min(created)), 0)::bigint FROM payments WHERE outcome IS NULL";
    let seconds: sqlx::Result<i64> = sqlx::query_scalar(oldest).fetch_one(&shop.db).await;
    let seconds = seconds.or(Err(StatusCode::SERVICE_UNAVAILABLE))?;
    Ok(format!(
        "# TYPE payments_oldest_open_seconds gauge\npayments_oldest_open_seconds {seconds}\n"
    ))
}

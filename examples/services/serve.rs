//! What the services for axum, actix and tonic do around a payment.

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

/// Starts the log and the job. If `METRICS` has an address, it also serves the gauge there.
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

/// Refuses a payment if too many are running. The others run in a task, so a hang-up does not leave them to the job.
pub(crate) async fn accept(shop: Shop, payment: Payment) -> Result<Outcome> {
    // So that you can try both recipes, the last digit of the customer chooses one.
    let is_debit = payment.customer % 10 == 1;
    let places = if is_debit {
        &shop.places_of_debits
    } else {
        &shop.places_of_cards
    };
    let place = Arc::clone(places).try_acquire_owned().or(Err(TooMany))?;
    let paying = tokio::spawn(async move {
        let id = payment.id.clone();
        let paid = if is_debit {
            pay_from_balance(shop, payment).await
        } else {
            pay(shop, payment).await
        };
        drop(place);
        paid.inspect_err(|error| tracing::error!(payment.id = id, "payment failed: {error:#}"))
    });
    paying.await?
}

/// Each replica reads it from the database, because the job may run on another one.
async fn gauge(State(shop): State<Shop>) -> Result<String, StatusCode> {
    let oldest = "SELECT coalesce(extract(epoch FROM now() - min(created)), 0)::bigint FROM payments WHERE outcome IS NULL";
    let seconds: sqlx::Result<i64> = sqlx::query_scalar(oldest).fetch_one(&shop.db).await;
    let seconds = seconds.or(Err(StatusCode::SERVICE_UNAVAILABLE))?;
    Ok(format!(
        "# TYPE payments_oldest_open_seconds gauge\npayments_oldest_open_seconds {seconds}\n"
    ))
}

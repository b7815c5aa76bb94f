//! A checkout with Stripe, PostgreSQL and axum. The README lists its routes and settings.

mod checkout;
mod database;
mod fake_stripe;
mod order;
mod polling;
mod recovery;
mod routes;
mod shop;
mod signature;
mod stripe;
#[cfg(test)]
mod tests;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use axum::Router;
use lock_runtime::{LockManager, install};
use sqlx::postgres::{PgPool, PgPoolOptions};
use tokio::net::TcpListener;

use fake_stripe::FakeStripe;
use recovery::Recovery;
use shop::Shop;
use stripe::Stripe;

/// How long a call waits for a connection, including the time to open one. It is below `wait`, so that
/// payments still commit when the pool is overloaded.
const POOL_TIMEOUT: Duration = Duration::from_secs(3);

/// Replaces `POOL_TIMEOUT` during the setup, when no client is waiting.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

/// How long running payments get during a shutdown. It is longer than the timeout of a request to Stripe.
const GRACE_PERIOD: Duration = Duration::from_secs(25);

#[tokio::main]
async fn main() -> Result<()> {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    let address = setting("LISTEN").unwrap_or_else(|_| "127.0.0.1:8080".to_owned());
    let listener = bind(&address).await?;
    // Any one of these variables turns off the fake, so an incomplete production setup fails instead of accepting test
    // cards.
    let stripe_settings = ["STRIPE_API_KEY", "STRIPE_API_URL", "STRIPE_WEBHOOK_SECRET"];
    let is_real = stripe_settings
        .iter()
        .any(|name| std::env::var_os(name).is_some());
    let locks = if is_real || setting("LOCK_NODES").or(setting("FAKE_STRIPE")).is_ok() {
        LockManager::from_env()?
    } else {
        tracing::warn!("LOCK_NODES is not set, so the locks work only in this process");
        LockManager::in_memory()
    };
    install(locks.clone())?;
    let (url, key, webhook_secret, fake_routes) = if is_real {
        let url = setting("STRIPE_API_URL").unwrap_or_else(|_| "https://api.stripe.com".to_owned());
        let key = setting("STRIPE_API_KEY")?;
        (url, key, setting("STRIPE_WEBHOOK_SECRET")?, Router::new())
    } else {
        let (url, bank) = start_fake_stripe(listener.local_addr()?).await?;
        let (key, secret) = (fake_stripe::API_KEY, fake_stripe::WEBHOOK_SECRET);
        (url, key.to_owned(), secret.to_owned(), bank)
    };
    let mode = checked_mode(&key, listener.local_addr()?)?;
    let database_url = setting("DATABASE_URL")?;
    let pool = |timeout| PgPoolOptions::new().acquire_timeout(timeout);
    let db = pool(STARTUP_TIMEOUT).connect(&database_url).await;
    let db = db.context("cannot connect to DATABASE_URL")?;
    database::create_tables(&db).await?;
    // Check after `create_tables`, because a real login needs its tables, but before `open_shop`, so that a rejected
    // live key does not mark the database as live.
    if mode == "live" {
        reject_stand_in_login(&db).await?;
    }
    let stripe = Stripe::new(url, key)?;
    let id = database::open_shop(&db, mode).await?;
    db.close().await;
    let db = pool(POOL_TIMEOUT).connect_lazy(&database_url)?;
    let shop = Shop { id, db, stripe };

    let recovery = Recovery::new(shop.clone(), locks.clone());
    tokio::spawn(locks.repeat_with(recovery, Recovery::refresh_open_orders));
    if let Ok(address) = setting("METRICS") {
        let metrics = axum::serve(bind(&address).await?, routes::metrics(shop.clone()));
        tokio::spawn(metrics.into_future());
    }
    let routes = routes::api(shop, webhook_secret).merge(fake_routes);
    serve(listener, routes, &locks).await
}

/// Serves requests until SIGTERM or Ctrl-C. Then waits for the recovery job's tasks and for running payments, even if
/// their clients have disconnected.
async fn serve(listener: TcpListener, routes: Router, locks: &LockManager) -> Result<()> {
    let address = listener.local_addr()?;
    let start = |stop| {
        println!("listening on http://{address}");
        axum::serve(listener, routes).with_graceful_shutdown(stop)
    };

    let stopped = locks.serve(start).grace_period(GRACE_PERIOD).await?.stopped;
    ensure!(
        stopped == 0,
        "{stopped} calls were cancelled; the recovery job will close their orders"
    );
    Ok(())
}

/// Returns the API key's mode: fake, test or live. An unrecognized key counts as live. Fails if the mode is fake and
/// `address` is not a loopback address.
fn checked_mode(key: &str, address: SocketAddr) -> Result<&'static str> {
    let mode = match key.split('_').nth(1) {
        _ if key == fake_stripe::API_KEY => "fake",
        Some("test") => "test",
        _ => "live",
    };
    ensure!(
        mode != "fake" || address.ip().is_loopback(),
        "set STRIPE_API_KEY to listen on {address}, because anyone can pay the fake Stripe with a test card"
    );
    Ok(mode)
}

/// Fails if `authenticate` is still the stand-in, which is detected by passing a bare customer number as the token.
async fn reject_stand_in_login(db: &PgPool) -> Result<()> {
    let customer = shop::authenticate(db, "7").await;
    let customer = customer
        .context("cannot check that `authenticate` returns Ok(None) for an invalid token")?;
    ensure!(
        customer.is_none(),
        "STRIPE_API_KEY is not a test key, and anyone could read and pay any order; replace `authenticate` in src/shop.rs first"
    );
    Ok(())
}

/// Starts the fake Stripe, and returns its URL and its 3-D Secure routes. If its port is in use, assumes that another
/// replica runs the fake, and returns that one's URL and no routes.
async fn start_fake_stripe(shop: SocketAddr) -> Result<(String, Router)> {
    tracing::warn!("STRIPE_API_KEY is not set, so payments go to a fake Stripe");
    let port = setting("FAKE_STRIPE").map_or(Ok(0), |port| port.parse());
    let address = SocketAddr::from(([127, 0, 0, 1], port.context("FAKE_STRIPE must be a port")?));
    let listener = match TcpListener::bind(address).await {
        Err(error) if error.kind() == ErrorKind::AddrInUse => {
            tracing::info!("using the fake Stripe of another replica at {address}");
            return Ok((format!("http://{address}"), Router::new()));
        }
        listener => listener?,
    };
    let fake = FakeStripe::new(Some(format!("http://{shop}/webhook")));
    let url = format!("http://{}", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, fake.api()).into_future());
    Ok((url, fake.bank()))
}

async fn bind(address: &str) -> Result<TcpListener> {
    let listener = TcpListener::bind(address).await;
    listener.with_context(|| format!("cannot listen on {address}"))
}

/// Reads an environment variable, and fails if it is missing or empty. Trims the value, because a secret from a file
/// often ends with a newline.
fn setting(name: &str) -> Result<String> {
    let value = std::env::var(name).map(|value| value.trim().to_owned());
    let value = value.ok().filter(|value| !value.is_empty());
    value.with_context(|| format!("set the environment variable {name}"))
}

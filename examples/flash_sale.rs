//! A flash sale with axum. Clients get 429 if a product's lock is busy, and 503 if Redis is down.
//!
//! Run it with `cargo run --example flash_sale --features metrics`.
//! It listens on `127.0.0.1:8080`, or on the address in `LISTEN`.
//!
//! To copy it into a new project, set `REPOSITORY` to this repository's git URL, and add these crates:
//!
//! ```sh
//! cargo add lock-runtime --git "$REPOSITORY" --features axum,metrics-025,signal
//! cargo add tokio --features macros,rt-multi-thread,time
//! cargo add axum@0.8 metrics@0.25 tracing-subscriber
//! cargo add metrics-exporter-prometheus@0.19 --no-default-features
//! ```
//!
//! The two metrics crates need matching versions, or `/metrics` stays empty. See `docs/operations/telemetry.md`.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::{env, error::Error, time::Duration};

use axum::routing::{get, post};
use axum::{Router, extract::Path, http::StatusCode};
use lock_runtime::{LockManager, buckets, distributed_lock, install};
use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};
use tokio::{net::TcpListener, time::sleep};

/// The stock of each product. This stands in for your database, which all replicas would share.
static STOCK: [AtomicU32; 3] = [const { AtomicU32::new(10) }; 3];

/// Sells one item.
#[distributed_lock(
    key = "product:{id}",
    ttl = "8s",
    wait = "1s",
    on_cancel = finish, // a client disconnect cannot cancel the sale between its two writes
)]
async fn buy(Path(id): Path<usize>) -> Result<String, (StatusCode, String)> {
    let Some(stock) = STOCK.get(id) else {
        return Err((StatusCode::NOT_FOUND, "no such product\n".into()));
    };
    let Some(left) = stock.load(SeqCst).checked_sub(1) else {
        return Err((StatusCode::GONE, "sold out\n".into()));
    };

    stock.store(left, SeqCst);
    sleep(Duration::from_millis(300)).await; // simulates writing the order
    metrics::counter!("orders_total").increment(1);

    Ok(format!("ordered, {left} left\n"))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt::init();
    let prometheus = install_metrics()?;

    let locks = if env::var_os("LOCK_NODES").is_some() {
        LockManager::from_env()?
    } else {
        eprintln!("LOCK_NODES is not set, so the locks work only in this process");
        LockManager::in_memory()
    };
    install(locks.clone())?;

    let app = Router::new()
        .route("/buy/{id}", post(buy))
        .route("/metrics", get(async move || prometheus.render()));
    let address = env::var("LISTEN").unwrap_or("127.0.0.1:8080".into());
    let listener = TcpListener::bind(address).await?;
    println!("try: curl -X POST http://{}/buy/1", listener.local_addr()?);

    // On SIGTERM or Ctrl-C, this waits for running orders, even if their clients have disconnected.
    let server = axum::serve(listener, app);
    locks
        .serve(|stop| server.with_graceful_shutdown(stop))
        .await?;
    Ok(())
}

/// Installs the Prometheus recorder, with the histogram buckets that the alerts need.
fn install_metrics() -> Result<PrometheusHandle, BuildError> {
    let mut exporter = PrometheusBuilder::new();
    for &(name, bounds) in buckets::ALL {
        exporter = exporter.set_buckets_for_metric(Matcher::Full(name.into()), bounds)?;
    }
    let prometheus = exporter.install_recorder()?;

    let upkeep = prometheus.clone();
    tokio::spawn(async move {
        loop {
            sleep(Duration::from_secs(5)).await;
            upkeep.run_upkeep();
        }
    });
    Ok(prometheus)
}

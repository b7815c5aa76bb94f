//! The actix-web code of `docs/recipes/web-frameworks.md`, with the work that `lock_tests::processes::stops` expects.
//!
//! `examples/card-payments` builds this program, because that package compiles actix-web.

use std::{io, net::TcpListener, time::Duration};

use actix_web::{App, HttpServer, error::InternalError, http::StatusCode, web::Path};
use lock_runtime::{LockError, LockManager, distributed_lock, stop_signal};

use actix_web::web::{ServiceConfig, post};
use lock_runtime::install;
use sqlx::PgPool;
use std::sync::OnceLock;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::sleep;

#[distributed_lock(key = "seat:{id}", ttl = "8s", wait = "2s", on_cancel = finish)]
async fn buy(id: u64) -> Result<String, LockError> {
    Ok(sell_seat(id).await)
}

async fn handle_buy(id: Path<u64>) -> actix_web::Result<String> {
    buy(id.into_inner()).await.map_err(|error| {
        let status = StatusCode::from_u16(error.http_status());
        let status = status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        InternalError::new("the order failed", status).into()
    })
}

async fn run_server(listener: TcpListener, locks: LockManager) -> io::Result<()> {
    let stop = stop_signal()?;
    let shutdown = async move {
        stop.await;
        locks.shutdown(Duration::from_secs(20)).await;
    };

    HttpServer::new(|| App::new().configure(routes))
        .listen(listener)?
        .shutdown_signal(shutdown)
        .shutdown_timeout(5)
        .run()
        .await
}

static SHARED: OnceLock<(PgPool, LockManager, Handle)> = OnceLock::new();
static SHUTDOWN_HAS_BEGUN: Notify = Notify::const_new();

async fn sell_seat(id: u64) -> String {
    println!("order begins");
    SHUTDOWN_HAS_BEGUN.notified().await;
    sleep(Duration::from_millis(500)).await;
    println!("order ends");
    format!("seat {id} is sold to you")
}

#[distributed_lock(key = "job:bill", every = "1h", max_hold = "10m", lease = lease)]
async fn bill(db: PgPool) -> anyhow::Result<()> {
    let mut tx = db.begin().await?;
    println!("run begins");
    lease.shutting_down().await;
    SHUTDOWN_HAS_BEGUN.notify_one();
    let work = sqlx::query("SELECT pg_sleep(0.2)");
    work.execute(&mut *tx).await?;
    tx.commit().await?;
    println!("run ends");
    Ok(())
}

/// The job runs on the main runtime, with the pool's only connection, which this worker opens.
async fn start_job() -> &'static str {
    let (db, locks, main_runtime) = SHARED.get().unwrap();
    sqlx::query("SELECT 1").execute(db).await.unwrap();
    main_runtime.spawn(locks.repeat(|| bill(db.clone())));
    "started"
}

/// Waits again after a 429, because a busy machine can delay the signal beyond `wait`.
async fn wait(id: Path<u64>) -> actix_web::Result<String> {
    let call = async {
        loop {
            match handle_buy(Path::from(*id)).await {
                Err(error) if error.error_response().status() == 429 => {}
                outcome => return outcome,
            }
        }
    };
    tokio::join!(biased; call, async { println!("waiting") }).0
}

async fn events() -> String {
    println!("streaming");
    std::future::pending().await
}

fn routes(config: &mut ServiceConfig) {
    config.route("/job", post().to(start_job));
    config.route("/buy/{id}", post().to(handle_buy));
    config.route("/wait/{id}", post().to(wait));
    config.route("/events", post().to(events));
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let log = tracing_subscriber::fmt().with_max_level(tracing::Level::ERROR);
    log.init();
    let locks = LockManager::from_env()?;
    install(locks.clone())?;
    let pool = sqlx::postgres::PgPoolOptions::new().max_connections(1);
    let db = pool.connect_lazy(&std::env::var("DATABASE_URL")?)?;
    SHARED.get_or_init(|| (db, locks.clone(), Handle::current()));
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?);
    Ok(run_server(listener, locks).await?)
}

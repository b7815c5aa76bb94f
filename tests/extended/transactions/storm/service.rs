//! A service that books each payment on one of ten accounts. With `POOLER`, it prepares no statements.
//! With `OPTIONAL`, which is the TTL in seconds, it has `redis = optional`.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Router, routing::post};
use lock_runtime::transaction::{create_table, unprepared};
use lock_runtime::{LockError, LockManager, distributed_lock, install};
use sqlx::{PgConnection, PgPool};
use std::time::Duration;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// No constraint or row lock protects the ledger. The answer is the id of the new row.
async fn book(tx: &mut PgConnection, account: i32, payment: i32) -> Result<i64, Error> {
    let count = sqlx::query_scalar("SELECT count(*) FROM ledger WHERE account = $1");
    let count = count.persistent(false).bind(account);
    let before: i64 = count.fetch_one(&mut *tx).await?;
    let insert = "INSERT INTO ledger SELECT $1, $2, $3 FROM pg_sleep(0.01) RETURNING id";
    let insert = sqlx::query_scalar(insert).persistent(false).bind(account);
    Ok(insert.bind(payment).bind(before).fetch_one(tx).await?)
}

#[distributed_lock(key = "pay:{payment}", ttl = "1s", wait = "2s", remember = "1h", name = "pay", request = (), database = db, transaction = tx)]
#[distributed_lock(key = "account:{account}", ttl = "1s", wait = "2s")]
async fn pay(db: PgPool, account: i32, payment: i32) -> Result<i64, Error> {
    book(tx, account, payment).await
}

#[distributed_lock(key = "pay:{payment}", ttl = "1s", wait = "2s", remember = "1h", name = "pay", request = (), database = unprepared(&db), transaction = tx)]
#[distributed_lock(key = "account:{account}", ttl = "1s", wait = "2s")]
async fn pay_behind_pooler(db: PgPool, account: i32, payment: i32) -> Result<i64, Error> {
    book(tx, account, payment).await
}

#[distributed_lock(keys = ["pay:{payment}", "account:{account}"], ttl = ttl, wait = "2s", remember = "1h", name = "pay", request = &payment,
    database = db, transaction = tx, redis = optional, release = background)]
async fn pay_without_redis(
    db: PgPool,
    account: i32,
    payment: i32,
    ttl: Duration,
) -> Result<i64, Error> {
    book(tx, account, payment).await
}

#[distributed_lock(keys = ["pay:{payment}", "account:{account}"], ttl = ttl, wait = "2s", remember = "1h", name = "pay", request = &payment,
    database = unprepared(&db), transaction = tx, redis = optional)]
async fn pay_without_redis_behind_pooler(
    db: PgPool,
    account: i32,
    payment: i32,
    ttl: Duration,
) -> Result<i64, Error> {
    book(tx, account, payment).await
}

async fn handle(State(db): State<PgPool>, Path(payment): Path<i32>) -> (StatusCode, String) {
    let ttl = std::env::var("OPTIONAL").ok();
    let ttl = ttl.map(|seconds| Duration::from_secs(seconds.parse().expect("a number")));
    let account = payment % 10;
    let paid = match (ttl, std::env::var_os("POOLER").is_some()) {
        (None, false) => pay(db, account, payment).await,
        (None, true) => pay_behind_pooler(db, account, payment).await,
        (Some(ttl), false) => pay_without_redis(db, account, payment, ttl).await,
        (Some(ttl), true) => pay_without_redis_behind_pooler(db, account, payment, ttl).await,
    };
    match paid {
        Ok(id) => (StatusCode::OK, id.to_string()),
        Err(error) => {
            let status = error.downcast_ref().map_or(500, LockError::http_status);
            let status = StatusCode::from_u16(status).expect("the library has valid statuses");
            (status, error.to_string())
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    install(LockManager::from_env()?)?;
    let db = PgPool::connect(&std::env::var("DATABASE_URL")?).await?;
    create_table(&unprepared(&db)).await?;
    let listener = tokio::net::TcpListener::bind(std::env::var("LISTEN")?).await?;
    println!("listening");
    let routes = Router::new().route("/pay/{payment}", post(handle));
    Ok(axum::serve(listener, routes.with_state(db)).await?)
}

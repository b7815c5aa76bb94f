//! The application behind the servers of both frameworks. Its counters are shared by all servers of the process.

use lock_runtime::distributed_lock;
use sqlx::PgPool;
use std::sync::atomic::{AtomicU8, Ordering::SeqCst};
use tokio::sync::Semaphore;

static BEGUN: AtomicU8 = AtomicU8::new(0);
static BOOKED: AtomicU8 = AtomicU8::new(0);
static GATE: Semaphore = Semaphore::const_new(0);

#[distributed_lock(key = "seat", ttl = "30s", on_cancel = finish)]
async fn sell(db: PgPool) -> anyhow::Result<()> {
    BEGUN.fetch_add(1, SeqCst);
    GATE.acquire().await?.forget();
    book(&db).await?;
    BOOKED.fetch_add(1, SeqCst);
    Ok(())
}

/// Needs the table, and the manager after the client has gone.
#[distributed_lock(key = "order", ttl = "30s", database = db, transaction = _tx)]
async fn book(db: &PgPool) -> anyhow::Result<()> {
    Ok(())
}

/// Handles `POST /buy`, `/open` and `/count`.
pub(crate) async fn respond(db: PgPool, path: &str) -> String {
    match path {
        "/buy" => match sell(db).await {
            Ok(()) => "sold".to_owned(),
            Err(error) => error.to_string(),
        },
        "/open" => {
            GATE.add_permits(2);
            "open".to_owned()
        }
        _ => format!(
            "{} begun, {} booked",
            BEGUN.load(SeqCst),
            BOOKED.load(SeqCst)
        ),
    }
}

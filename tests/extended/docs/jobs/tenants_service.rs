//! A replica that runs the recipe for tenants. Its clock starts at `NOW`, in seconds. It pauses at the tenant `HANGS_AT`
//! until it receives `SIGTERM`.

use std::env::var;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;

include!("tenants.rs");

static SHUTDOWN_STARTED: Notify = Notify::const_new();

async fn debit(tx: &mut sqlx::PgConnection, tenant: i32, day: &str) -> anyhow::Result<()> {
    let insert = sqlx::query("INSERT INTO debits VALUES ($1, $2)");
    insert.bind(tenant).bind(day).execute(tx).await?;
    if var("HANGS_AT") == Ok(tenant.to_string()) {
        println!("hanging");
        SHUTDOWN_STARTED.notified().await;
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_ansi(false).init();
    let mut terminate = signal(SignalKind::terminate())?;
    let now = UNIX_EPOCH + Duration::from_secs(var("NOW")?.parse()?);
    let began = Instant::now();
    let builder = lock_tests::fleet::patient_builder().node(var("LOCK_NODES")?);
    let locks = builder.wall_clock(move || now + began.elapsed()).build()?;
    let db = PgPool::connect(&var("DATABASE_URL")?).await?;
    lock_runtime::transaction::create_table(&db).await?;
    start_billing(&locks, db);
    terminate.recv().await;
    let shutdown = locks.shutdown(Duration::from_mins(1));
    tokio::join!(biased; shutdown, async { SHUTDOWN_STARTED.notify_one() });
    Ok(())
}

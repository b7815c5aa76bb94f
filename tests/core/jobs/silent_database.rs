//! A job whose database never responds does not make the next job in its closure miss a run.

use std::net::TcpListener;
use std::time::{Duration, UNIX_EPOCH};

use lock_runtime::{LockError, LockManager, distributed_lock};
use sqlx::PgPool;
use tokio::sync::mpsc::{Sender, channel};

#[distributed_lock(key = "write", cron = "0 0 * * *", catch_up = "1m", database = db, transaction = _tx, max_hold = "30d")]
async fn write(db: &PgPool) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "send", cron = "0 0 * * *", catch_up = "1m", max_hold = "30d")]
async fn send(ran: &Sender<()>) -> Result<(), LockError> {
    ran.send(()).await.unwrap();
    Ok(())
}

/// Two pool timeouts of 30 seconds would use up the whole window.
#[tokio::test(start_paused = true)]
async fn the_next_job_runs_within_a_catch_up_of_one_minute() {
    const DAY: Duration = Duration::from_hours(24);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("postgres://shop@{}/shop", silent.local_addr().unwrap());
    let db = PgPool::connect_lazy(&url).unwrap();
    let locks = LockManager::in_memory_at(UNIX_EPOCH + 20_000 * DAY);
    let (ran, runs) = channel(10);
    tokio::spawn(locks.repeat(move || {
        let (db, ran) = (db.clone(), ran.clone());
        async move {
            write(&db).await?;
            send(&ran).await
        }
    }));
    tokio::time::sleep(DAY + DAY / 2).await;
    assert_eq!(runs.len(), 2, "one run per night");
}

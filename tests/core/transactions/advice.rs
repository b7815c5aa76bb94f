//! Logs and errors point out the mistakes with `transaction` that still compile.

use super::*;
use lock_runtime::distributed_lock;
use lock_tests::logs;
use sqlx::SqlitePool;
use std::assert_matches;

fn logged(text: &str) -> Vec<String> {
    let all = logs::captured();
    let lines = all.lines().filter(|line| line.contains(text));
    lines.map(String::from).collect()
}

const KEY: &str = "k";

/// Calls the function while its lock is held. Returns whether it has warned.
async fn warns_when_busy<T>(call: impl Future<Output = T>) -> bool {
    let count = || logged("WARN message=on_busy returned Ok").len();
    logs::capture();
    let (before, locks) = (count(), alone());
    let _held = locks.lock("k").acquire().await.unwrap();
    locks.scope(call).await;
    count() > before
}

#[tokio::test]
async fn a_busy_payment_that_returns_ok_warns() {
    #[distributed_lock(key = KEY, remember = "1h", request = (), database = db, transaction = _tx, on_busy = skip)]
    async fn skips(db: SqlitePool) -> Result<(), Error> {
        Ok(())
    }
    #[distributed_lock(key = KEY, remember = "1h", request = (), database = db, transaction = _tx, on_busy = Ok(0))]
    async fn returns_zero(db: SqlitePool) -> Result<u32, Error> {
        Ok(1)
    }
    #[distributed_lock(key = "event", remember = "1h", request = (), database = db, transaction = _tx)]
    #[distributed_lock(key = "k", on_busy = skip)]
    async fn stacked(db: SqlitePool) -> Result<(), Error> {
        Ok(())
    }

    let db = sqlite().await;
    assert!(warns_when_busy(async { skips(db.clone()).await.unwrap() }).await);
    assert!(warns_when_busy(returns_zero(db.clone())).await);
    assert!(warns_when_busy(stacked(db)).await);
}

#[tokio::test]
async fn other_busy_calls_do_not_warn() {
    #[distributed_lock(key = KEY, remember = "1h", request = (), database = db, transaction = _tx, on_busy = |busy| Err(busy.into()))]
    async fn fails(db: SqlitePool) -> Result<(), Error> {
        Ok(())
    }
    #[distributed_lock(key = "k", database = db, transaction = _tx, on_busy = skip)]
    async fn refreshes(db: SqlitePool) -> Result<(), Error> {
        Ok(())
    }
    #[distributed_lock(key = KEY, remember = "1h", request = (), on_busy = skip)]
    async fn caches() -> Result<(), Error> {
        Ok(())
    }

    let db = sqlite().await;
    assert!(!warns_when_busy(fails(db.clone())).await);
    assert!(!warns_when_busy(refreshes(db)).await);
    assert!(!warns_when_busy(caches()).await);
}

#[tokio::test]
async fn a_transaction_inside_a_job_gets_advice_and_one_inside_remember_a_warning() {
    #[distributed_lock(key = "item:{id}", database = db, transaction = _tx)]
    async fn item(db: &SqlitePool, id: u32) -> Result<(), Error> {
        Ok(())
    }
    #[distributed_lock(key = "job", every = "1h", max_hold = "30d", name = "job")]
    async fn job(db: &SqlitePool) -> Result<(), Error> {
        item(db, 1).await?;
        item(db, 2).await
    }
    #[distributed_lock(key = "request", remember = "1h", request = ())]
    async fn request(db: SqlitePool) -> Result<(), Error> {
        job(&db).await
    }

    logs::capture();
    let db = sqlite().await;
    alone().scope(job(&db)).await.unwrap();
    let lines = logged("a transaction runs inside");
    let is_advice = |line: &str| line.starts_with("INFO") && line.contains("`tick`");
    assert_matches!(&*lines, [line] if is_advice(line));

    alone().scope(request(db)).await.unwrap();
    let lines = logged("WARN message=a transaction runs inside");
    let names_request = |line: &str| line.contains("::request");
    assert_matches!(&*lines, [it] if names_request(it));
}

#[tokio::test]
async fn max_hold_names_a_locked_row_as_a_possible_cause() {
    #[distributed_lock(key = "k", max_hold = "1s", database = db, transaction = tx)]
    async fn pay(db: &PgPool) -> Result<(), Error> {
        sqlx::query("DELETE FROM ledger").execute(tx).await?;
        Ok(())
    }
    #[distributed_lock(key = "k", max_hold = "1s")]
    async fn hang() -> Result<(), Error> {
        std::future::pending().await
    }

    let (postgres, db) = start().await;
    postgres.query("INSERT INTO ledger DEFAULT VALUES");
    let mut own = db.begin().await.unwrap();
    let lock_row = sqlx::query("SELECT FROM ledger FOR UPDATE");
    lock_row.execute(&mut *own).await.unwrap();

    let error = lock_error(alone().scope(pay(&db)).await).to_string();
    assert!(error.contains("max_hold is over"), "{error}");
    assert!(error.contains("a locked row"), "{error}");

    let error = lock_error(alone().scope(hang()).await).to_string();
    assert!(error.ends_with("max_hold is over"), "{error}");
}

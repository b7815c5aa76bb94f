//! The recipe for tokio-postgres.

mod recipe;

use super::{alone, rows, start};
use deadpool_postgres::{Manager, Pool};
use lock_runtime::distributed_lock;
use lock_tests::dropped_after;
use recipe::Db;

#[distributed_lock(key = "pay:{key}", ttl = "30s", wait = "1m", remember = "1h", on_cancel = stop, database = db, transaction = tx)]
async fn pay(db: &Db, key: usize) -> anyhow::Result<u64> {
    Ok(tx.execute("INSERT INTO ledger DEFAULT VALUES", &[]).await?)
}

#[tokio::test]
async fn each_payment_commits_once_wherever_its_first_call_is_cancelled() {
    let (postgres, _) = start().await;
    let mut config = tokio_postgres::Config::new();
    config
        .user("tests")
        .dbname("postgres")
        .host_path(postgres.socket().parent().unwrap());
    let pool = Pool::builder(Manager::new(config, tokio_postgres::NoTls));
    let db = Db(pool.max_size(1).build().unwrap());
    for polls in 0..20 {
        let _ = dropped_after(polls, alone().scope(pay(&db, polls))).await;
        for _ in 0..2 {
            assert_eq!(alone().scope(pay(&db, polls)).await.unwrap(), 1);
        }
    }
    assert_eq!(rows(&postgres), "20");
}

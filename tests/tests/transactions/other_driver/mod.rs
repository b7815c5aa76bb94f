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

#[distributed_lock(keys = ["hold:{key}", "account"], ttl = "30s", wait = "1m", remember = "1h", request = &key, on_cancel = stop,
    database = db, transaction = tx, redis = optional)]
async fn pay_without_redis(db: &Db, key: usize) -> anyhow::Result<u64> {
    Ok(tx.execute("INSERT INTO ledger DEFAULT VALUES", &[]).await?)
}

#[distributed_lock(key = "card", ttl = "30s", remember = "1h", database = db, lease = lease)]
async fn pay_by_card(db: std::sync::Arc<Db>, charge: u64) -> anyhow::Result<u64> {
    lease.point_of_no_return().await?;
    Ok(charge)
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
        let _ = dropped_after(polls, alone().scope(pay_without_redis(&db, polls))).await;
        for _ in 0..2 {
            alone().scope(pay_without_redis(&db, polls)).await.unwrap();
            assert_eq!(alone().scope(pay(&db, polls)).await.unwrap(), 1);
        }
    }
    assert_eq!(rows(&postgres), "40");
    let db = std::sync::Arc::new(db);
    for charge in [1, 2] {
        assert_eq!(
            alone()
                .scope(pay_by_card(db.clone(), charge))
                .await
                .unwrap(),
            1
        );
    }
}

//! What a call leaves in the pool of an ORM.

use diesel_async::AsyncConnection;
use futures_util::FutureExt;
use lock_runtime::transaction::create_table;
use lock_runtime::{LockManager, distributed_lock};
use lock_tests::Postgres;
use lock_tests::drivers::Driver;
use sea_orm::{ConnectionTrait, DatabaseConnection, TransactionTrait};

use super::{Deadpool, SeaOrm};

#[distributed_lock(key = "k", ttl = "30s", manager = LockManager::in_memory(), database = db, transaction = tx)]
async fn fail_to_nest(db: &DatabaseConnection, is_dropped: bool) -> anyhow::Result<()> {
    if is_dropped {
        drop(tx.begin().now_or_never());
        anyhow::bail!("too slow");
    }
    drop(tx.execute_unprepared("SELECT 1/0").await);
    drop(tx.begin().await);
    Ok(())
}

#[tokio::test]
async fn a_nested_transaction_that_does_not_begin_leaves_none_open() {
    let postgres = Postgres::start();
    postgres.query("CREATE TABLE writes ()");
    let db = SeaOrm::pool(&postgres.url(), 1).await;
    create_table(&db).await.unwrap();
    for (is_dropped, rows) in [(false, "1"), (true, "2")] {
        fail_to_nest(&db, is_dropped).await.unwrap_err();
        let write = db.execute_unprepared("INSERT INTO writes DEFAULT VALUES");
        write.await.unwrap();
        assert_eq!(postgres.query("SELECT count(*) FROM writes").trim(), rows);
    }
}

#[distributed_lock(key = "k", ttl = "30s", manager = LockManager::in_memory(), database = db, transaction = _tx)]
async fn nothing(db: &<Deadpool as Driver>::Pool) -> anyhow::Result<()> {
    Ok(())
}

#[tokio::test]
async fn a_test_transaction_is_refused_each_time() {
    let postgres = Postgres::start();
    let db = Deadpool::pool(&postgres.url(), 1).await;
    create_table(&db).await.unwrap();
    let mut connection = db.get().await.unwrap();
    connection.begin_test_transaction().await.unwrap();
    drop(connection);
    for _ in 0..2 {
        nothing(&db).await.unwrap_err();
    }
}

//! What a call leaves in the pool of an ORM.

use diesel_async::AsyncConnection;
use futures_util::FutureExt;
use lock_runtime::transaction::create_table;
use lock_runtime::{LockManager, distributed_lock};
use lock_tests::Postgres;
use lock_tests::drivers::Driver;
use sea_orm::{ConnectionTrait, DatabaseConnection, TransactionTrait};

use super::{Bb8, Deadpool, SeaOrm};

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
async fn only_claim(db: &DatabaseConnection) -> anyhow::Result<()> {
    Ok(())
}

/// The role may not end the connections of the user, and that is the only way to close one without sqlx's tokio feature.
#[tokio::test]
async fn a_read_only_connection_is_closed_although_it_has_another_role() {
    let postgres = Postgres::start();
    postgres.query(lock_runtime::transaction::CREATE_TABLE);
    postgres.query("CREATE ROLE shop; GRANT ALL ON lock_claims_v1 TO shop");
    postgres.query("CREATE USER service IN ROLE shop; ALTER USER service SET role = shop");
    postgres.query("ALTER USER service SET default_transaction_read_only = on");
    let db = SeaOrm::pool(&postgres.url().replace("tests@", "service@"), 1).await;
    let error = only_claim(&db).await.unwrap_err();
    assert!(error.to_string().contains("primary"), "{error}");
    postgres.query("ALTER USER service RESET default_transaction_read_only");
    only_claim(&db).await.unwrap();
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

#[tokio::test]
async fn a_discarded_connection_is_closed_although_the_user_may_not_end_it() {
    let postgres = Postgres::start();
    postgres.query(lock_runtime::transaction::CREATE_TABLE);
    postgres.query("CREATE USER service; GRANT ALL ON lock_claims_v1 TO service");
    postgres.query("REVOKE ALL ON FUNCTION pg_terminate_backend FROM PUBLIC");
    postgres.query("ALTER USER service SET default_transaction_read_only = on");
    let db = SeaOrm::pool(&postgres.url().replace("tests@", "service@"), 1).await;
    only_claim(&db).await.unwrap_err();
    postgres.query("ALTER USER service RESET default_transaction_read_only");
    only_claim(&db).await.unwrap();
}

#[tokio::test]
async fn no_call_gets_a_connection_of_bb8_from_before_a_restart() {
    let mut postgres = Postgres::start();
    let db = Bb8::pool(&postgres.url(), 3).await;
    create_table(&db).await.unwrap();
    drop(tokio::try_join!(db.get(), db.get(), db.get()).unwrap());
    postgres.stop();
    postgres.start_again();
    for _ in 0..3 {
        let lock = LockManager::in_memory().lock("k").transaction(&db);
        let call = lock.run(|tx, _| Bb8::execute(tx, "SELECT 1".to_owned()));
        call.await.unwrap().unwrap();
    }
}

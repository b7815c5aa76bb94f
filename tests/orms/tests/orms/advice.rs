//! What the errors and the instrumentation of the ORMs tell.

use std::sync::{Arc, Mutex};

use diesel::connection::InstrumentationEvent;
use lock_runtime::LockManager;
use lock_runtime::transaction::create_table;

use super::*;

/// The connection loses its prepared statements, as if a pooler had chosen another one.
async fn behind_a_pooler<D: Driver>() {
    let postgres = Postgres::start();
    let pool = D::pool(&postgres.url(), 1).await;
    create_table(&pool).await.unwrap();
    let call = |sql: &'static str| {
        let lock = LockManager::in_memory().lock("k").transaction(&pool);
        lock.run(move |tx, _| D::execute(tx, sql.to_owned()))
    };
    call("SELECT 1").await.unwrap().unwrap();
    let error = call("DEALLOCATE ALL").await.unwrap_err().to_string();
    assert!(
        error.contains("max_prepared_statements") && !error.contains("unprepared"),
        "{error}"
    );
}

#[tokio::test]
async fn the_advice_for_a_pooler_is_not_that_for_sqlx() {
    behind_a_pooler::<SeaOrm>().await;
    behind_a_pooler::<Deadpool>().await;
}

#[tokio::test]
async fn a_password_that_sea_orm_rejects_stays_secret() {
    lock_tests::drivers::errors::a_password_that_saslprep_rejects_stays_secret::<SeaOrm>().await;
}

#[tokio::test]
async fn diesel_sees_the_end_of_each_transaction() {
    let (postgres, events) = (Postgres::start(), Arc::new(Mutex::new(Vec::new())));
    let pool = Deadpool::pool(&postgres.url(), 1).await;
    create_table(&pool).await.unwrap();
    let seen = Arc::clone(&events);
    pool.get()
        .await
        .unwrap()
        .set_instrumentation(move |event: InstrumentationEvent<'_>| {
            seen.lock().unwrap().extend(match event {
                InstrumentationEvent::BeginTransaction { .. } => Some("begin"),
                InstrumentationEvent::CommitTransaction { .. } => Some("commit"),
                InstrumentationEvent::RollbackTransaction { .. } => Some("rollback"),
                _ => None,
            });
        });
    for (outcome, end) in [(Ok(()), "commit"), (Err(()), "rollback")] {
        let lock = LockManager::in_memory().lock("k").transaction(&pool);
        let ended = lock.run(move |tx, _| {
            Box::pin(async move {
                let built = tx
                    .build_transaction()
                    .run(async |_| diesel::QueryResult::Ok(()))
                    .await;
                assert_eq!(built, Err(diesel::result::Error::AlreadyInTransaction));
                outcome
            })
        });
        assert_eq!(ended.await.unwrap(), outcome);
        // A call may delete expired rows first, in a transaction of its own.
        let events = std::mem::take(&mut *events.lock().unwrap());
        assert!(
            events.ends_with(&["begin", end]) && events.len() % 2 == 0,
            "{events:?}"
        );
    }
}

#[tokio::test]
async fn a_full_sea_orm_pool_names_its_timeout() {
    let postgres = Postgres::start();
    let pool = SeaOrm::pool(&postgres.url(), 1).await;
    let _taken = pool.begin().await.unwrap();
    let lock = LockManager::in_memory().lock("k").transaction(&pool);
    let call = lock.run(|tx, _| SeaOrm::execute(tx, "SELECT 1".to_owned()));
    let error = call.await.unwrap_err().to_string();
    assert!(error.contains("the pool's `acquire_timeout`"), "{error}");
}

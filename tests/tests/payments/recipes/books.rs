//! The rows that the recipes for a card write.

#[path = "../../../recipes"]
mod recipe {
    pub(super) mod books;
    #[allow(dead_code, reason = "only the services use `status`")]
    pub(super) mod payment;
}

use futures_util::future::join_all;
use lock_tests::Postgres;
use recipe::books::{attempt, begin_charge, book};
use recipe::payment::{Payment, Receipt};
use sqlx::PgPool;
use sqlx::postgres::PgPoolOptions;

async fn attempted(connections: u32) -> (Postgres, PgPool, Payment) {
    let postgres = Postgres::start();
    postgres.query(include_str!("../../../recipes/schema.sql"));
    let options = PgPoolOptions::new().max_connections(connections);
    let db = options.connect(&postgres.url()).await.unwrap();
    let payment = Payment::new(3, "a", 500).unwrap();
    assert!(attempt(&db, &payment).await.unwrap().is_none());
    (postgres, db, payment)
}

#[tokio::test]
async fn one_of_eight_calls_may_charge_and_another_after_the_attempt_is_deleted() {
    let (postgres, db, payment) = attempted(8).await;
    let calls = join_all((0..8).map(|_| begin_charge(&db, &payment))).await;
    assert_eq!(calls.iter().flatten().count(), 1, "{calls:?}");

    postgres.query("DELETE FROM attempts");
    begin_charge(&db, &payment).await.expect_err("no attempt");
    assert!(attempt(&db, &payment).await.unwrap().is_none());
    begin_charge(&db, &payment).await.unwrap();
}

/// With sqlx 0.8.6, a cancelled `begin` of another handler leaves such a connection in the pool.
#[tokio::test]
async fn rows_are_committed_even_if_the_connection_has_an_open_transaction() {
    let (postgres, db, payment) = attempted(1).await;
    postgres.query("DELETE FROM attempts");
    sqlx::raw_sql("BEGIN").execute(&db).await.unwrap();
    attempt(&db, &payment).await.unwrap();
    assert_eq!(postgres.query("SELECT count(*) FROM open_attempts"), "1");

    sqlx::raw_sql("BEGIN").execute(&db).await.unwrap();
    begin_charge(&db, &payment).await.unwrap();
    let in_doubt = "SELECT count(*) FROM open_attempts WHERE charge_began IS NOT NULL";
    assert_eq!(postgres.query(in_doubt), "1");

    sqlx::raw_sql("BEGIN").execute(&db).await.unwrap();
    book(&db, &payment, Receipt::Charge(1)).await.unwrap();
    assert_eq!(postgres.query("SELECT count(*) FROM bookings"), "1");
}

//! The printed tables and keys prevent mistakes that would move money.

use super::calls::transfer;
use super::{block, with_prefix};
use crate::transactions::*;
use futures_util::future::join_all;
use lock_runtime::distributed_lock;

const BOOKINGS: &str = "SELECT count(*) FROM bookings";

#[tokio::test]
async fn a_transfer_with_another_prefix_is_not_repeated() {
    let (postgres, db) = start().await;
    let page = include_str!("../../../../docs/guide/payments.md");
    postgres.query(block(page, "## Transfer between", "sql"));
    postgres.query("CREATE TABLE accounts AS SELECT generate_series(1, 2) AS id, 100 AS cents");
    let send = |prefix, from, to, cents| {
        with_prefix(prefix).scope(transfer::send(db.clone(), "a", from, to, cents))
    };
    assert!(send("", 1, 2, 30).await.unwrap());
    let error = send("shop:", 1, 2, 30).await.unwrap_err();
    assert!(error.to_string().contains("unique constraint"), "{error}");
    assert!(send("shop:", 2, 1, 5).await.unwrap(), "another sender");
    assert_eq!(postgres.query("SELECT min(cents) FROM accounts"), "75");
}

#[distributed_lock(
    key = "account:{customer}", idempotency_key = "pay:{customer}:{idempotency_key}",
    wait = "30s", remember = "365d", request = &idempotency_key,
    database = db, transaction = tx, redis = optional,
)]
async fn spend_whole_balance(
    db: PgPool,
    customer: i64,
    idempotency_key: u8,
) -> anyhow::Result<bool> {
    let bookings: i64 = sqlx::query_scalar(BOOKINGS).fetch_one(&mut *tx).await?;
    if bookings == 0 {
        sqlx::query("INSERT INTO bookings VALUES (100)")
            .execute(tx)
            .await?;
    }
    Ok(bookings == 0)
}

#[tokio::test]
async fn the_printed_keys_protect_a_balance_check() {
    let keys = r#"key = "account:{customer}""#;
    assert!(include_str!("../../../../README.md").contains(keys));
    let (postgres, db) = start().await;
    postgres.query("CREATE TABLE bookings (cents bigint)");
    // Without the account's key, both purchases would read the balance before either could write.
    let mut gate = db.begin().await.unwrap();
    sqlx::query("LOCK bookings IN SHARE MODE")
        .execute(&mut *gate)
        .await
        .unwrap();
    let purchases = [1, 2].map(|key| alone().scope(spend_whole_balance(db.clone(), 7, key)));
    let (outcomes, ()) = tokio::join!(join_all(purchases), async {
        until(&postgres, WAITING, "2").await;
        gate.rollback().await.unwrap();
    });
    assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    assert_eq!(postgres.query(BOOKINGS), "1");
}

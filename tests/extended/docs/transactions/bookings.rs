//! The printed tables and keys prevent mistakes that would move money.

use super::calls::transfer;
use super::{block, with_prefix};
use crate::transactions::*;
use futures_util::future::join_all;
use lock_runtime::distributed_lock;

const BOOKINGS: &str = "SELECT count(*) FROM bookings";

async fn upgrade(db: &PgPool) -> sqlx::Result<()> {
    let page = include_str!("../../../../docs/operations/upgrading-recipes.md");
    let mut connection = db.acquire().await?.detach();
    for statement in block(page, "### Store the idempotency key", "sql").lines() {
        if statement.starts_with("CREATE") {
            let timeout = sqlx::query_scalar::<_, String>("SHOW lock_timeout");
            assert_eq!(timeout.fetch_one(&mut connection).await?, "0");
        }
        sqlx::raw_sql(statement).execute(&mut connection).await?;
    }
    Ok(())
}

/// The payment that the upgrade from 0.1.8 leads to.
#[distributed_lock(key = "pay:{customer}:{id}", remember = "365d", database = db, transaction = tx)]
async fn pay(db: PgPool, customer: i64, id: uuid::Uuid) -> anyhow::Result<()> {
    sqlx::query("INSERT INTO bookings (customer, idempotency_key, cents) VALUES ($1, $2, 5)")
        .bind(customer)
        .bind(id)
        .execute(tx)
        .await?;
    Ok(())
}

async fn assert_another_prefix_is_an_error(db: &PgPool) {
    let pay_with = |prefix| with_prefix(prefix).scope(pay(db.clone(), 7, uuid::Uuid::from_u128(1)));
    pay_with("shop:").await.unwrap();
    let error = pay_with("").await.unwrap_err();
    assert!(error.to_string().contains("unique constraint"), "{error}");
    pay_with("shop:").await.unwrap();
}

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

#[tokio::test]
async fn an_existing_table_is_upgraded_while_old_replicas_write_to_it() {
    let (postgres, db) = start().await;
    postgres
        .query("CREATE TABLE bookings (id bigserial PRIMARY KEY, customer bigint, cents bigint)");
    let old_insert = "INSERT INTO bookings (customer, cents) VALUES (7, 5)";
    postgres.query(old_insert);
    let mut report = db.begin().await.unwrap();
    sqlx::query(BOOKINGS).execute(&mut *report).await.unwrap();
    let blocked = tokio::time::timeout(lock_tests::DEADLINE, upgrade(&db)).await;
    let error = blocked.expect("writes queue behind it").unwrap_err();
    assert!(error.to_string().contains("lock timeout"), "{error}");
    report.rollback().await.unwrap();
    upgrade(&db).await.unwrap();
    postgres.query(old_insert);
    assert_another_prefix_is_an_error(&db).await;
    assert_eq!(postgres.query(BOOKINGS), "3");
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

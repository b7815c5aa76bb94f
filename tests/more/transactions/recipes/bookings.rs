//! The printed `bookings` table and `keys` line prevent two mistakes that would move money.

use super::calls::pay;
use crate::transactions::*;
use futures_util::future::join_all;
use lock_runtime::distributed_lock;

const BOOKINGS: &str = "SELECT count(*) FROM bookings";

fn run_printed_sql(postgres: &Postgres, page: &str) {
    let (_, rest) = page.split_once("```sql\n").unwrap();
    let (sql, _) = rest.split_once("```").unwrap();
    for statement in sql.trim().split_terminator(';') {
        postgres.query(statement);
    }
}

async fn assert_another_prefix_is_an_error(db: &PgPool) {
    let pay_with = |prefix| {
        let locks = LockManager::builder().node("memory()").prefix(prefix);
        locks.build().unwrap().scope(pay::call(db.clone()))
    };
    pay_with("shop:").await.unwrap();
    let error = pay_with("").await.unwrap_err();
    assert!(error.to_string().contains("unique constraint"), "{error}");
    pay_with("shop:").await.unwrap();
}

#[tokio::test]
async fn a_retry_with_another_prefix_is_not_booked_again() {
    let (postgres, db) = start().await;
    run_printed_sql(&postgres, include_str!("../../../../docs/payments.md"));
    assert_another_prefix_is_an_error(&db).await;
    assert_eq!(postgres.query(BOOKINGS), "1");
}

#[tokio::test]
async fn an_existing_table_is_upgraded_while_old_replicas_write_to_it() {
    let (postgres, db) = start().await;
    postgres
        .query("CREATE TABLE bookings (id bigserial PRIMARY KEY, customer bigint, cents bigint)");
    let old_insert = "INSERT INTO bookings (customer, cents) VALUES (7, 5)";
    postgres.query(old_insert);
    run_printed_sql(
        &postgres,
        include_str!("../../../../docs/upgrading/older.md"),
    );
    postgres.query(old_insert);
    assert_another_prefix_is_an_error(&db).await;
    assert_eq!(postgres.query(BOOKINGS), "3");
}

#[distributed_lock(
    keys = ["pay:{customer}:{idempotency_key}", "account:{customer}"],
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
    let keys = r#"keys = ["pay:{customer}:{idempotency_key}", "account:{customer}"]"#;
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

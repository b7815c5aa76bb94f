//! The rows that record the outline of each function's result key.

use super::*;
use futures_util::future::join_all;
use lock_runtime::distributed_lock;
use lock_tests::logs;

const OUTLINES: &str = "SELECT string_agg(convert_from(key || ': ' || owner, 'UTF8'), ',') FROM lock_claims_v1 WHERE position('bank::pay' IN key) > 0";

#[distributed_lock(once_per = "outlined:{id}", remember = "30d", ttl = "30s", wait = "1m", database = db, transaction = tx, name = "bank::pay")]
async fn pay(db: &PgPool, id: i32) -> Result<(), Error> {
    sqlx::query("SELECT 1 / $1")
        .bind(id)
        .execute(&mut *tx)
        .await?;
    book(tx, "account", &id.to_string()).await.map(drop)
}

#[tokio::test]
async fn a_first_call_writes_one_row_that_outlasts_its_records_even_if_it_rolls_back() {
    let (postgres, db) = start().await;
    let locks = alone();
    locks.scope(pay(&db, 0)).await.unwrap_err();
    assert_eq!(
        postgres.query(OUTLINES),
        "lock-runtime:outline:bank::pay = outlined:*: outline live core core::transactions::outlines::pay"
    );

    locks.scope(pay(&db, 1)).await.unwrap();
    let margin = "SELECT max(expires_ms) FILTER (WHERE position('bank::pay' IN key) > 0) - max(receipt_ends_ms) > 6 * 86400000 FROM lock_claims_v1";
    assert_eq!(postgres.query(margin), "t");
    let admin = locks.with_database(&db);
    assert_eq!(
        admin.list("lock-runtime:", 10).await.unwrap().locks.len(),
        0
    );
    assert!(admin.check().await.is_safe());
    let reserved = locks.lock("lock-runtime:outline:a").acquire().await;
    assert!(matches!(reserved, Err(LockError::InvalidKey { .. })));

    // The process remembers its acceptance, so it does not write the row again.
    postgres.query("DELETE FROM lock_claims_v1 WHERE position('bank::pay' IN key) > 0");
    locks.scope(pay(&db, 2)).await.unwrap();
    assert_eq!(postgres.query(OUTLINES), "");
}

#[tokio::test]
async fn first_calls_succeed_in_a_crowd_with_few_privileges_and_beside_a_locked_row() {
    let (postgres, owner) = start().await;
    postgres.query(
        "CREATE USER app; GRANT SELECT, INSERT, UPDATE, DELETE ON lock_claims_v1 TO app; GRANT ALL ON ledger TO app",
    );
    let as_app = |connections| {
        let options = postgres
            .url()
            .parse::<sqlx::postgres::PgConnectOptions>()
            .unwrap();
        PgPoolOptions::new()
            .max_connections(connections)
            .connect_lazy_with(options.username("app"))
    };
    let pools = [as_app(1), as_app(20), as_app(1)];
    let calls = (1..=80).map(|id| alone().scope(pay(&pools[usize::from(id > 10)], id)));
    assert!(join_all(calls).await.iter().all(Result::is_ok));
    assert_eq!(rows(&postgres), "80");

    postgres.query(
        "UPDATE lock_claims_v1 SET expires_ms = expires_ms - 86400000 WHERE position('bank::pay' IN key) > 0",
    );
    let mut stalled = owner.begin().await.unwrap();
    let lock = sqlx::raw_sql(
        "SELECT FROM lock_claims_v1 WHERE position('bank::pay' IN key) > 0 FOR UPDATE",
    );
    lock.execute(&mut *stalled).await.unwrap();
    alone().scope(pay(&pools[2], 81)).await.unwrap();
}

#[tokio::test]
async fn each_schema_is_compared_and_a_refusal_is_logged() {
    logs::capture();
    let (postgres, first) = start().await;
    alone().scope(pay(&first, 1)).await.unwrap();
    // Pretend that a version with the template `former:{id}` has written the rows.
    postgres.query("UPDATE lock_claims_v1 SET key = convert_to(replace(convert_from(key, 'UTF8'), 'outlined:', 'former:'), 'UTF8')");
    postgres.query("CREATE SCHEMA fresh; CREATE TABLE fresh.lock_claims_v1 (LIKE lock_claims_v1 INCLUDING ALL)");

    let db = connect(&postgres.url(), 1).await;
    sqlx::raw_sql("SET search_path = fresh, public")
        .execute(&db)
        .await
        .unwrap();
    alone().scope(pay(&db, 1)).await.unwrap();
    sqlx::raw_sql("SET search_path = public")
        .execute(&db)
        .await
        .unwrap();
    lock_error(alone().scope(pay(&db, 1)).await);

    assert_eq!(rows(&postgres), "2");
    let log = logs::captured();
    let is_refusal = |line: &str| {
        line.starts_with("ERROR") && line.contains("was `former:*` and is now `outlined:*`")
    };
    assert!(log.lines().any(is_refusal), "{log}");
}

#[tokio::test]
async fn a_call_records_the_unedited_methods_of_its_name_but_no_edited_one() {
    struct Coupon;
    struct Payout;

    impl Coupon {
        #[distributed_lock(once_per = "coupon:{id}", ttl = "30s", database = db, transaction = _tx)]
        async fn apply(db: &PgPool, id: u8) -> Result<(), Error> {
            Ok(())
        }
    }
    impl Payout {
        #[distributed_lock(once_per = "payout:{id}", ttl = "30s", database = db, transaction = _tx)]
        async fn apply(db: &PgPool, id: u8) -> Result<(), Error> {
            Ok(())
        }
    }

    let (postgres, db) = start().await;
    alone().scope(Payout::apply(&db, 1)).await.unwrap();
    let coupon =
        "SELECT count(*) FROM lock_claims_v1 WHERE position('::apply = coupon:*' IN key) > 0";
    assert_eq!(postgres.query(coupon), "1");

    postgres.query("UPDATE lock_claims_v1 SET key = convert_to(replace(convert_from(key, 'UTF8'), 'payout:', 'former:'), 'UTF8')");
    let next_version = connect(&postgres.url(), 1).await;
    alone()
        .scope(Coupon::apply(&next_version, 1))
        .await
        .unwrap();
    let error = lock_error(alone().scope(Payout::apply(&next_version, 1)).await);
    assert!(error.to_string().contains("was `former:*`"), "{error}");
}

#[tokio::test]
async fn eighty_starts_at_once_succeed_and_their_calls_do_not_compare_again() {
    lock_tests::require_own_process();
    let (postgres, _) = start().await;
    let fleet = lock_tests::Fleet::start(1);
    let locks = fleet.builder().prefix("shop:").build().unwrap();
    let url = postgres.url();
    let pools = join_all((0..80).map(|_| connect(&url, 1))).await;

    let started = join_all(pools.iter().map(|db| locks.scope(create_table(db)))).await;
    assert!(started.iter().all(Result::is_ok), "{started:?}");
    assert!(
        postgres
            .query(OUTLINES)
            .starts_with("shop:lock-runtime:outline:bank::pay")
    );

    lock_runtime::install(locks.clone()).unwrap();
    postgres.query("DELETE FROM lock_claims_v1");
    pay(&pools[0], 1).await.unwrap();
    assert_eq!(postgres.query("SELECT count(*) FROM lock_claims_v1"), "1");
}

#[tokio::test]
async fn without_create_table_a_first_call_refuses_a_changed_prefix() {
    lock_tests::require_own_process();
    let (postgres, db) = start().await;
    postgres.query("INSERT INTO lock_claims_v1 VALUES ('outlined:1', 'ended', '1 result - 0', 9999999999999, 9999999999999)");
    let fleet = lock_tests::Fleet::start(1);
    lock_runtime::install(fleet.builder().prefix("shop:").build().unwrap()).unwrap();

    let error = lock_error(pay(&db, 1).await);
    assert!(error.to_string().contains("is now `shop:`"), "{error}");
    assert_eq!(rows(&postgres), "0");
}

#[tokio::test]
async fn a_user_that_cannot_write_rows_still_starts() {
    let (postgres, _) = start().await;
    postgres.query("CREATE USER reader; GRANT SELECT ON lock_claims_v1 TO reader");
    let options: sqlx::postgres::PgConnectOptions = postgres.url().parse().unwrap();
    let db = PgPoolOptions::new().connect_lazy_with(options.username("reader"));
    alone().scope(create_table(&db)).await.unwrap();
}

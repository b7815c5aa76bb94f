//! When the outlines of the result keys are compared with the table, and what a failure of that comparison does.

use crate::transactions::*;
use futures_util::future::join_all;
use lock_runtime::distributed_lock;
use lock_tests::{DEADLINE, Fleet, eventually, logs};
use sqlx::postgres::PgConnectOptions;
use std::assert_matches;

const OUTLINES: &str = "SELECT string_agg(convert_from(key || ': ' || owner, 'UTF8'), ',') FROM lock_claims_v1 WHERE position('bank::pay' IN key) > 0";

/// Pretends that a build with the template `former:{id}` has written the rows.
const EDIT: &str = "UPDATE lock_claims_v1 SET key = convert_to(replace(convert_from(key, 'UTF8'), 'outlined:', 'former:'), 'UTF8')";

const FULL_DISK: &str = "CREATE FUNCTION full_disk() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
    CREATE TRIGGER full_disk BEFORE INSERT ON lock_claims_v1 FOR EACH ROW WHEN (position('lock-runtime:' IN NEW.key) > 0) EXECUTE FUNCTION full_disk()";

#[distributed_lock(once_per = "outlined:{id}", remember = "30d", ttl = "30s", wait = "1m", database = db, transaction = tx, name = "bank::pay")]
async fn pay(db: &PgPool, id: i32) -> Result<(), Error> {
    sqlx::query("SELECT 1 / $1")
        .bind(id)
        .execute(&mut *tx)
        .await?;
    book(tx, "account", &id.to_string()).await.map(drop)
}

/// Starts a new replica of the service.
async fn restart(fleet: &Fleet, db: &PgPool) -> Result<(), String> {
    let started = fleet.patient_manager().await.scope(create_table(db)).await;
    started.map_err(|error| error.to_string())
}

fn options(postgres: &Postgres) -> PgConnectOptions {
    postgres.url().parse().unwrap()
}

fn pool(options: PgConnectOptions, connections: u32) -> PgPool {
    let pool = PgPoolOptions::new().max_connections(connections);
    pool.connect_lazy_with(options)
}

fn warnings(part: &str) -> usize {
    let is_warning = |line: &&str| line.starts_with("WARN") && line.contains(part);
    logs::captured().lines().filter(is_warning).count()
}

#[tokio::test]
async fn a_first_call_writes_a_row_that_never_expires_even_if_it_rolls_back() {
    let (fleet, (postgres, db)) = (Fleet::start(1), start().await);
    let locks = fleet.patient_manager().await;
    locks.scope(pay(&db, 0)).await.unwrap_err();
    assert_eq!(
        postgres.query(OUTLINES),
        "lock-runtime:outline:core+lib bank::pay = outlined:*: outline live"
    );

    locks.scope(create_table(&db)).await.unwrap();
    let expiry =
        "SELECT min(expires_ms) FROM lock_claims_v1 WHERE position('lock-runtime:' IN key) > 0";
    assert_eq!(postgres.query(expiry), "9000000000000000");
    let tool = alone();
    let admin = tool.with_database(&db);
    assert_eq!(
        admin.list("lock-runtime:", 10).await.unwrap().locks.len(),
        0
    );
    assert!(admin.check().await.is_safe());
    let reserved = locks.lock("lock-runtime:outline:a").acquire().await;
    assert_matches!(reserved, Err(LockError::InvalidKey { .. }));

    // The manager remembers its acceptance, even with rotated credentials, so it does not write the row again.
    db.set_connect_options(options(&postgres));
    postgres.query("DELETE FROM lock_claims_v1 WHERE position('bank::pay' IN key) > 0");
    locks.scope(pay(&db, 2)).await.unwrap();
    assert_eq!(postgres.query(OUTLINES), "");
}

#[tokio::test]
async fn first_calls_succeed_in_a_crowd_with_few_privileges_and_beside_a_locked_row() {
    let (fleet, (postgres, owner)) = (Fleet::start(1), start().await);
    let locks = fleet.patient_manager().await;
    postgres.query(
        "CREATE USER app; GRANT SELECT, INSERT, UPDATE, DELETE ON lock_claims_v1 TO app; GRANT ALL ON ledger TO app",
    );
    let pools = [1, 20, 1].map(|size| pool(options(&postgres).username("app"), size));
    let calls = (1..=80).map(|id| locks.scope(pay(&pools[usize::from(id > 10)], id)));
    assert!(join_all(calls).await.iter().all(Result::is_ok));
    assert_eq!(rows(&postgres), "80");

    postgres.query(
        "UPDATE lock_claims_v1 SET owner = 'outline removed' WHERE position('bank::pay' IN key) > 0",
    );
    let mut stalled = owner.begin().await.unwrap();
    let lock = sqlx::raw_sql(
        "SELECT FROM lock_claims_v1 WHERE position('bank::pay' IN key) > 0 FOR UPDATE",
    );
    lock.execute(&mut *stalled).await.unwrap();
    locks.scope(pay(&pools[2], 81)).await.unwrap();
}

/// `CREATE INDEX` takes the same lock.
#[tokio::test]
async fn first_calls_wait_for_a_locked_table_and_then_record_the_keys() {
    logs::capture();
    for calls_create_table in [false, true] {
        let (fleet, (postgres, db)) = (Fleet::start(1), start().await);
        let locks = fleet.patient_manager().await;
        let mut migration = db.begin().await.unwrap();
        let lock = sqlx::raw_sql("LOCK lock_claims_v1 IN SHARE MODE");
        lock.execute(&mut *migration).await.unwrap();
        if calls_create_table {
            locks.scope(create_table(&db)).await.unwrap();
        }

        let timeouts = || postgres.log().matches("due to lock timeout").count();
        let before = timeouts();
        let calls = join_all((1..=20).map(|id| locks.scope(pay(&db, id))));
        let (paid, ()) = tokio::join!(calls, async {
            eventually(DEADLINE, "a call has waited", || timeouts() > before).await;
            migration.rollback().await.unwrap();
        });
        assert!(paid.iter().all(Result::is_ok), "{paid:?}");
        assert_eq!(warnings("cannot record"), 0);

        postgres.query(EDIT);
        let error = restart(&fleet, &db).await.unwrap_err();
        assert!(error.contains("has lost the key `former:*`"), "{error}");
    }
}

#[tokio::test]
async fn concurrent_first_calls_compare_once() {
    logs::capture();
    let (fleet, (postgres, db)) = (Fleet::start(1), start().await);
    let locks = fleet.patient_manager().await;
    postgres.query(FULL_DISK);

    let paid = join_all((1..=40).map(|id| locks.scope(pay(&db, id)))).await;
    assert!(paid.iter().all(Result::is_ok), "{paid:?}");
    assert_eq!(warnings("cannot record"), 1);
}

#[tokio::test]
async fn each_pool_of_a_manager_is_compared_and_a_refusal_is_logged() {
    logs::capture();
    let (fleet, (postgres, edited)) = (Fleet::start(1), start().await);
    let former = fleet.patient_manager().await;
    former.scope(pay(&edited, 1)).await.unwrap();
    postgres.query(EDIT);
    postgres.query("CREATE SCHEMA fresh; CREATE TABLE fresh.lock_claims_v1 (LIKE lock_claims_v1 INCLUDING ALL)");
    let fresh = pool(
        options(&postgres).options([("search_path", "fresh,public")]),
        1,
    );

    let locks = fleet.patient_manager().await;
    for id in [2, 3] {
        locks.scope(pay(&fresh, id)).await.unwrap();
        lock_error(locks.scope(pay(&edited, id)).await);
    }
    assert_eq!(rows(&postgres), "3");
    let log = logs::captured();
    let is_refusal =
        |line: &str| line.starts_with("ERROR") && line.contains("has lost the key `former:*`");
    assert!(log.lines().any(is_refusal), "{log}");
}

#[tokio::test]
async fn a_manager_for_tests_is_not_checked() {
    let (fleet, (postgres, db)) = (Fleet::start(1), start().await);
    alone().scope(create_table(&db)).await.unwrap();
    alone().scope(pay(&db, 1)).await.unwrap();
    assert_eq!(postgres.query(OUTLINES), "");

    restart(&fleet, &db).await.unwrap();
    postgres.query(EDIT);
    restart(&fleet, &db).await.unwrap_err();
    alone().scope(create_table(&db)).await.unwrap();
    alone().scope(pay(&db, 2)).await.unwrap();
}

#[tokio::test]
#[expect(unsafe_code, reason = "the process has no other thread yet")]
async fn in_memory_nodes_from_the_environment_are_checked() {
    lock_tests::require_own_process();
    unsafe { std::env::set_var("LOCK_NODES", "memory()") };
    unsafe { std::env::set_var("LOCK_PREFIX", "shop:") };
    let (postgres, db) = start().await;
    let replica = || LockManager::from_env().unwrap();
    replica().scope(pay(&db, 1)).await.unwrap();
    postgres.query(EDIT);

    let error = replica().scope(create_table(&db)).await.unwrap_err();
    assert!(error.to_string().contains("has lost the key"), "{error}");
}

#[tokio::test]
async fn a_service_without_redis_is_checked_also_if_its_node_is_set_in_code() {
    let (postgres, db) = start().await;
    let replica = || {
        let builder = LockManager::builder().node("none");
        builder.prefix("shop:").build().unwrap()
    };
    replica().scope(pay(&db, 1)).await.unwrap();
    postgres.query(EDIT);

    let error = replica().scope(create_table(&db)).await.unwrap_err();
    assert!(error.to_string().contains("has lost the key"), "{error}");
}

#[tokio::test]
async fn a_migration_under_a_new_prefix_does_not_approve_it_for_the_service() {
    let (fleet, (postgres, db)) = (Fleet::start(1), start().await);
    restart(&fleet, &db).await.unwrap();
    alone().scope(pay(&db, 1)).await.unwrap();
    // A binary for migrations lists its prefix, and has only the library's functions.
    postgres.query(
        "INSERT INTO lock_claims_v1 (key, owner, expires_ms)
             SELECT key || 'shop:', owner, expires_ms FROM lock_claims_v1 WHERE key = 'lock-runtime:prefix:'
             UNION ALL
             SELECT 'shop:' || key, owner, expires_ms FROM lock_claims_v1 WHERE position(':lock_tests+lib ' IN key) > 0",
    );

    let service = fleet.builder().prefix("shop:").build().unwrap();
    let error = service.scope(create_table(&db)).await.unwrap_err();
    assert!(error.to_string().contains("none under `shop:`"), "{error}");
}

#[tokio::test]
async fn a_retired_key_overrides_the_check_for_that_key_alone() {
    logs::capture();
    let (fleet, (postgres, db)) = (Fleet::start(1), start().await);
    let start_with = async |retired| {
        let locks = fleet.builder().retired_keys(retired).build().unwrap();
        let started = locks.scope(create_table(&db)).await;
        started.map_err(|error| error.to_string())
    };
    let locks = fleet.patient_manager().await;
    locks.scope(pay(&db, 1)).await.unwrap();
    // A backup from before an earlier edit is restored.
    postgres.query(EDIT);

    let error = start_with("other:_,outlined:_").await.unwrap_err();
    let [restore, retire] = ["restore the key", r#"`.retired_keys("former:_,other:_")`"#];
    assert!(error.find(restore).unwrap() < error.find(retire).unwrap());
    start_with("former:_,other:_").await.unwrap();
    start_with("").await.unwrap();
    assert_eq!(warnings("key"), 1);
    assert_eq!(warnings("a retired key is in use"), 1);
}

#[tokio::test]
async fn eighty_starts_at_once_succeed_and_their_calls_do_not_compare_again() {
    let (fleet, (postgres, _)) = (Fleet::start(1), start().await);
    let locks = fleet.builder().prefix("shop:").build().unwrap();
    let url = postgres.url();
    let pools = join_all((0..80).map(|_| connect(&url, 1))).await;

    let started = join_all(pools.iter().map(|db| locks.scope(create_table(db)))).await;
    assert!(started.iter().all(Result::is_ok), "{started:?}");
    let row = "shop:lock-runtime:outline:core+lib bank::pay";
    assert!(postgres.query(OUTLINES).starts_with(row));

    postgres.query("DELETE FROM lock_claims_v1");
    locks.scope(pay(&pools[0], 1)).await.unwrap();
    assert_eq!(postgres.query("SELECT count(*) FROM lock_claims_v1"), "1");
}

#[tokio::test]
async fn without_create_table_a_first_call_refuses_a_changed_prefix() {
    lock_tests::require_own_process();
    let (fleet, (postgres, db)) = (Fleet::start(1), start().await);
    restart(&fleet, &db).await.unwrap();
    alone().scope(pay(&db, 1)).await.unwrap();
    lock_runtime::install(fleet.builder().prefix("shop:").build().unwrap()).unwrap();

    let error = lock_error(pay(&db, 1).await);
    assert!(error.to_string().contains("none under `shop:`"), "{error}");
    assert_eq!(rows(&postgres), "1");
}

#[tokio::test]
async fn a_start_that_cannot_read_or_write_the_rows_logs_a_warning() {
    logs::capture();
    let (fleet, (postgres, db)) = (Fleet::start(1), start().await);
    postgres.query("CREATE USER reader; GRANT SELECT ON lock_claims_v1 TO reader");
    postgres.query("CREATE USER prober; GRANT SELECT (owner) ON lock_claims_v1 TO prober");

    let prober = pool(options(&postgres).username("prober"), 1);
    restart(&fleet, &prober).await.unwrap();
    assert_eq!(warnings("cannot check for edited keys"), 1);

    let read_only = options(&postgres).options([("default_transaction_read_only", "on")]);
    restart(&fleet, &pool(read_only, 1)).await.unwrap();
    let reader = pool(options(&postgres).username("reader"), 1);
    restart(&fleet, &reader).await.unwrap();
    postgres.query(FULL_DISK);
    restart(&fleet, &db).await.unwrap();
    assert_eq!(warnings("cannot record"), 3);
}

#[tokio::test]
async fn an_unchanged_restart_writes_nothing() {
    logs::capture();
    let (fleet, (postgres, db)) = (Fleet::start(1), start().await);
    restart(&fleet, &db).await.unwrap();
    postgres.query(FULL_DISK);
    restart(&fleet, &db).await.unwrap();
    assert_eq!(warnings("cannot record"), 0);
}

#[tokio::test]
async fn a_locked_table_is_retried_and_any_other_error_is_returned() {
    let (fleet, (postgres, db)) = (Fleet::start(1), start().await);
    let locks = fleet.patient_manager().await;
    locks.scope(pay(&db, 1)).await.unwrap();
    postgres.query(EDIT);
    postgres.query(
        "CREATE USER app; CREATE SEQUENCE reads; GRANT ALL ON lock_claims_v1, reads TO app;
         ALTER TABLE lock_claims_v1 ENABLE ROW LEVEL SECURITY",
    );

    for (failures, error, expected) in [
        (3, "lock_not_available", "has lost the key"),
        (100, "lock_not_available", "lock_not_available"),
        (1, "division_by_zero", "division_by_zero"),
    ] {
        postgres.query(&format!(
            "ALTER SEQUENCE reads RESTART; DROP FUNCTION IF EXISTS may_read CASCADE;
             CREATE FUNCTION may_read() RETURNS bool LANGUAGE plpgsql AS
                 $$BEGIN IF nextval('reads') <= {failures} THEN RAISE {error}; END IF; RETURN true; END$$;
             CREATE POLICY failing ON lock_claims_v1 USING (may_read())"
        ));
        let app = pool(options(&postgres).username("app"), 1);
        let error = restart(&fleet, &app).await.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

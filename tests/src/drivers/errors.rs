//! Tests that each database error has the right kind and advice. Errors from the server are classified by their
//! SQLSTATE, so its language does not matter.

use super::{Driver, LEDGER_COUNTS, assert_no_warning, insert_then, lock, start};
use crate::processes::Peer;
use lock_runtime::LockError;
use lock_runtime::transaction::{Isolation, create_table};
use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

async fn assert_fails<D: Driver>(pool: &D::Pool, sql: &'static str, status: u16, text: &str) {
    let error = insert_then::<D>(lock("k"), pool, sql)
        .await
        .expect_err(text);
    assert!(error.to_string().contains(text), "{sql}: {error}");
    assert_eq!(error.http_status(), status, "{error}");
}

/// Checks the advice for a missing permission, policy or table, an unknown user, and a server that is read-only or
/// down.
pub async fn each_fault_of_the_setup_names_its_fix<D: Driver>() {
    let (postgres, pool) = start::<D>(1).await;
    postgres.query("CREATE USER guest; CREATE USER reader SUPERUSER; ALTER USER reader SET default_transaction_read_only = on");
    let of = async |user| D::pool(&postgres.url().replace("tests@", user), 1).await;
    let (guest, reader) = (of("guest@").await, of("reader@").await);
    assert_fails::<D>(&guest, "SELECT 1", 500, "GRANT").await;
    let stranger = insert_then::<D>(lock("k"), &of("stranger@").await, "SELECT 1").await;
    let stranger = stranger.expect_err("it is unknown").to_string();
    assert!(stranger.contains("login"), "{stranger}");
    postgres.query("GRANT ALL ON lock_claims_v1 TO guest; ALTER TABLE lock_claims_v1 ENABLE ROW LEVEL SECURITY");
    assert_fails::<D>(&guest, "SELECT 1", 500, "CREATE POLICY").await;
    assert_fails::<D>(&reader, "SELECT 1", 503, "primary").await;
    // The failed call closed its read-only connection, so the next call reconnects, as it must after a failover.
    postgres.query("ALTER USER reader RESET default_transaction_read_only");
    insert_then::<D>(lock("k"), &reader, "SELECT 1")
        .await
        .expect("it may write");
    postgres.query("DROP TABLE lock_claims_v1");
    assert_fails::<D>(&pool, "SELECT 1", 500, "create_table").await;
    let refusal = create_table(&guest).await.expect_err("it may not");
    assert!(refusal.to_string().contains("migration"), "{refusal}");
    create_table(&pool).await.expect("it may");
    assert_no_warning(&postgres);
    postgres.query(
        "GRANT ALL ON lock_claims_v1 TO guest; REVOKE EXECUTE ON FUNCTION set_config FROM PUBLIC",
    );
    let revoked = insert_then::<D>(lock("k").redis_is_optional(), &guest, "SELECT 1").await;
    let revoked = revoked.expect_err("it may not").to_string();
    assert!(
        revoked.contains("EXECUTE ON FUNCTION set_config"),
        "{revoked}"
    );
    drop(postgres);
    assert_fails::<D>(&pool, "SELECT 1", 503, "that the database runs").await;
}

/// Checks the errors for a failed statement or commit, a transaction that the body ends itself, and a broken
/// connection.
pub async fn each_fault_of_a_transaction_has_its_error<D: Driver>() {
    let (postgres, pool) = start::<D>(1).await;
    postgres.query("CREATE TABLE at_commit (code text)");
    postgres.query("CREATE FUNCTION run() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN EXECUTE NEW.code; RETURN NULL; END'");
    postgres.query("CREATE CONSTRAINT TRIGGER run AFTER INSERT ON at_commit INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION run()");
    let raises = "INSERT INTO at_commit VALUES ('DO $$ BEGIN RAISE EXCEPTION ''Zugriff misslungen'' USING ERRCODE = ''40001''; END $$')";
    let breaks = "INSERT INTO at_commit VALUES ('SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)')";
    assert_fails::<D>(&pool, "SELECT 1 / 0", 500, "ignored a failed statement").await;
    assert_fails::<D>(&pool, "SET LOCAL search_path = other", 500, "search_path").await;
    assert_no_warning(&postgres);
    assert_fails::<D>(&pool, raises, 503, "call the function again").await;
    assert_fails::<D>(&pool, "ROLLBACK", 500, "has ended early").await;
    assert_fails::<D>(
        &pool,
        "SELECT pg_terminate_backend(pg_backend_pid())",
        503,
        "rolled back",
    )
    .await;
    assert_fails::<D>(&pool, breaks, 500, "may have succeeded").await;
    insert_then::<D>(lock("k"), &pool, "SELECT 1")
        .await
        .expect("the pool works again");
    assert_eq!(postgres.query(LEDGER_COUNTS), "1|1");
}

/// With `remember`, a retry returns `InDoubt` if the body committed the transaction itself. After a failed statement,
/// the retry runs normally.
pub async fn a_transaction_that_ends_early_leaves_a_doubt<D: Driver>() {
    let (postgres, pool) = start::<D>(1).await;
    let call = |key, sql: &'static str| {
        let lock = lock(key)
            .remember(super::HOUR)
            .transaction(Arc::clone(&pool));
        lock.run(move |tx, _| {
            Box::pin(async move {
                D::execute(tx, super::INSERT_LEDGER_ROW.to_owned()).await?;
                D::execute(tx, sql.to_owned()).await
            })
        })
    };
    assert_matches!(call("ended", "COMMIT").await, Err(LockError::Lost { .. }));
    assert_matches!(
        call("ended", "SELECT 1").await,
        Err(LockError::InDoubt { .. })
    );
    assert_matches!(call("failed", "SELECT 1 / 0").await, Ok(Err(_)));
    assert_matches!(call("failed", "SELECT 1").await, Ok(Ok(_)));
    assert_eq!(postgres.query(LEDGER_COUNTS), "2|2");
}

/// A deferred constraint fails at `COMMIT`, which also ends the transaction. That must not be mistaken for a body that
/// ended the transaction itself.
pub async fn a_rejected_commit_returns_its_error_and_leaves_no_doubt<D: Driver>() {
    let (postgres, pool) = start::<D>(1).await;
    postgres.query("CREATE TABLE customers (id int PRIMARY KEY)");
    postgres.query("CREATE TABLE orders (customer int CONSTRAINT known_customer REFERENCES customers INITIALLY DEFERRED)");
    for (key, is_optional) in [("required", false), ("optional", true)] {
        let call = || {
            let lock = lock(key).remember(super::HOUR);
            let mut lock = lock.transaction(Arc::clone(&pool));
            if is_optional {
                lock = lock.redis_is_optional();
            }
            lock.run(|tx, _| D::execute(tx, "INSERT INTO orders VALUES (1)".to_owned()))
        };
        let error = call().await.expect_err("the customer is unknown");
        assert!(
            matches!(error, LockError::TransactionRefused { .. })
                && error.to_string().contains("known_customer"),
            "{error}"
        );
        postgres.query("INSERT INTO customers VALUES (1)");
        for is_fresh in [true, false] {
            let retry = call().await.expect("no marker is left");
            assert_eq!(retry.expect("the row is inserted").is_fresh, is_fresh);
        }
        postgres.query("TRUNCATE orders, customers");
    }
}

/// After a failover, a pooled connection to what is now a standby is discarded, so the next call reaches the primary.
pub async fn a_demoted_primary_is_left_at_each_isolation_level<D: Driver>() {
    let (primary, _) = start::<D>(1).await;
    let demoted = primary.synchronous_standby();
    let folder = tempfile::tempdir().expect("a temporary folder");
    let old = demoted.socket();
    let address = folder.path().join(".s.PGSQL.5432");
    let old_folder = old.parent().expect("the socket has a folder");
    let url = demoted.url().replace(
        &*old_folder.to_string_lossy(),
        &folder.path().to_string_lossy(),
    );
    let point_to = |socket| {
        drop(std::fs::remove_file(&address));
        std::os::unix::fs::symlink(socket, &address).expect("the folder is writable");
    };
    for isolation in [Isolation::RepeatableRead, Isolation::Serializable] {
        point_to(demoted.socket());
        let pool = D::pool(&url, 1).await;
        let call = || {
            let lock = lock("k").transaction(&pool).redis_is_optional();
            lock.isolation(isolation)
                .run(|tx, _| D::execute(tx, super::INSERT_LEDGER_ROW.to_owned()))
        };
        let error = call().await.expect_err("it is a standby");
        assert_matches!(error, LockError::DatabaseDown { .. });
        point_to(primary.socket());
        assert_eq!(call().await.expect("it has reconnected"), Ok(()));
    }
}

/// A call waits for a locked row for its whole `wait`, even if `statement_timeout` is shorter.
pub async fn a_short_statement_timeout_does_not_end_the_wait_for_a_row<D: Driver>() {
    let (postgres, _) = start::<D>(1).await;
    postgres.query("CREATE USER hasty SUPERUSER; ALTER USER hasty SET statement_timeout = '200ms'");
    let pool = D::pool(&postgres.url().replace("tests@", "hasty@"), 1).await;
    let mut holder = Peer::start(postgres.client());
    holder.write_line("BEGIN; INSERT INTO lock_claims_v1 (key, owner) VALUES ('k', '');");
    holder.expect("BEGIN").await;
    holder.expect("INSERT 0 1").await;
    let waiting = lock("k").wait(Duration::from_secs(1)).redis_is_optional();
    let error = insert_then::<D>(waiting, &pool, "SELECT 1")
        .await
        .expect_err("the row is locked");
    assert!(
        error.is_busy() && error.elapsed() >= Duration::from_secs(1),
        "{error}"
    );
}

/// A call that waits for a locked row uses the same connection for all its attempts, and then returns `Busy`.
pub async fn a_locked_row_costs_no_connection<D: Driver>() {
    let (postgres, pool) = start::<D>(1).await;
    let mut holder = Peer::start(postgres.client());
    holder.write_line("BEGIN; INSERT INTO lock_claims_v1 (key, owner) VALUES ('k', '');");
    holder.expect("BEGIN").await;
    holder.expect("INSERT 0 1").await;
    let sessions = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'client backend' AND application_name <> 'psql'";
    let before = postgres.query(sessions);
    let waiting = lock("k").wait(Duration::from_secs(1)).redis_is_optional();
    let ended = insert_then::<D>(waiting, &pool, "SELECT 1").await;
    assert_matches!(ended, Err(LockError::Busy { .. }));
    insert_then::<D>(lock("other"), &pool, "SELECT 1")
        .await
        .expect("its row is free");
    assert_eq!(postgres.query(sessions), before);
    assert_no_warning(&postgres);
}

/// Checks the error of a driver that is built on sqlx 0.9, which cannot log in with every password that PostgreSQL
/// accepts.
pub async fn a_password_that_saslprep_rejects_stays_secret<D: Driver>() {
    let (mut postgres, _) = start::<D>(1).await;
    postgres.add_user_with_password("shop", "hunter2🔑");
    let url = postgres.url().replace("tests@", "shop:hunter2🔑@");
    let pool = D::pool(&url, 1).await;

    let at_startup = create_table(&pool).await.expect_err("it cannot log in");
    let in_a_call = insert_then::<D>(lock("k"), &pool, "SELECT 1").await;
    let in_a_call = in_a_call.expect_err("it cannot log in");
    for error in [
        format!("{at_startup} {at_startup:?}"),
        format!("{in_a_call} {in_a_call:?}"),
    ] {
        assert!(
            !error.contains("hunter2") && !error.contains('🔑'),
            "{error}"
        );
        assert!(error.contains("change the password"), "{error}");
    }
}

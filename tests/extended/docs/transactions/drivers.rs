//! The recipes of `docs/reference/databases.md` for sqlx.

#[path = "../../../../examples/drivers/sqlx.rs"]
mod code;

use crate::transactions::*;
use futures_util::future::try_join_all;
use std::assert_matches;

const MIGRATION: &str = include_str!("../../../../lock-runtime/migrations/lock_claims_v1.sql");

#[test]
fn the_table_for_existing_code_has_the_lines_that_are_tested() {
    let page = include_str!("../../../../docs/reference/databases.md");
    let tested = include_str!("../../../../examples/drivers/sqlx.rs");
    for line in [
        "execute(&mut *tx)",
        "Connection::begin(tx)",
        "nested.commit()",
        "generic(&mut *tx)",
    ] {
        assert!(page.contains(line) && tested.contains(line), "{line}");
    }
}

#[test]
fn the_migration_is_the_constant() {
    assert_eq!(
        MIGRATION.trim_end(),
        lock_runtime::transaction::CREATE_TABLE
    );
    assert_eq!(
        MIGRATION,
        include_str!("../../../orms/migrations/2_lock_claims_v1.sql")
    );
}

#[tokio::test]
async fn helpers_of_existing_code_commit_with_the_function() {
    let (postgres, db) = start().await;
    for (commits, expected) in [(false, "0"), (true, "3")] {
        let moved = alone().scope(code::with_helpers(db.clone(), commits)).await;
        assert_eq!((moved.is_ok(), &*rows(&postgres)), (commits, expected));
    }
}

#[tokio::test]
async fn twenty_conflicting_calls_all_commit() {
    let (postgres, db) = start().await;
    let calls = (0..20).map(|id| code::transfer_until_it_commits(&db, id));
    alone().scope(try_join_all(calls)).await.unwrap();
    assert_eq!(
        postgres.query("SELECT count(*), count(DISTINCT rows_before) FROM ledger"),
        "20|20"
    );
    assert!(postgres.log().contains("could not serialize"));
}

#[tokio::test]
async fn a_deadlock_in_the_body_and_a_failure_at_the_commit_are_both_repeated() {
    let (postgres, db) = start().await;
    postgres.query("CREATE SEQUENCE tries");
    let fails = "IF nextval(''tries'') < 3 THEN RAISE USING ERRCODE = TG_ARGV[0]; END IF";
    postgres.query(&format!("CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN {fails}; RETURN NULL; END'"));
    for (id, (time, code)) in (1..).zip([("IMMEDIATE", "40P01"), ("DEFERRED", "40001")]) {
        postgres.query("ALTER SEQUENCE tries RESTART; DROP TRIGGER IF EXISTS fail ON ledger");
        postgres.query(&format!("CREATE CONSTRAINT TRIGGER fail AFTER INSERT ON ledger INITIALLY {time} FOR EACH ROW EXECUTE FUNCTION fail('{code}')"));
        alone()
            .scope(code::transfer_until_it_commits(&db, id))
            .await
            .unwrap();
        assert_eq!(postgres.query("SELECT last_value FROM tries"), "3");
    }
    assert_eq!(rows(&postgres), "2");
}

/// The transfer has no `remember`, so a repeat would commit it again.
#[tokio::test]
async fn a_commit_that_a_crash_has_left_unknown_is_not_repeated() {
    let (mut postgres, db) = start().await;
    postgres.synchronous_standby().stop();
    let mut call = std::pin::pin!(alone().scope(code::transfer_until_it_commits(&db, 1)));
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    tokio::select! {
        ended = &mut call => panic!("it has not waited: {ended:?}"),
        () = until(&postgres, waits, "1") => {}
    }
    postgres.query("ALTER SYSTEM SET synchronous_standby_names = ''");
    postgres.crash();
    let error = call.await.unwrap_err().downcast();
    assert_matches!(error, Ok(LockError::CommitUnknown { .. }));
    assert_eq!(rows(&postgres), "1");
}

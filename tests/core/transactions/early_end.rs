//! A body with `remember` that ends its transaction early leaves a mark. Other failures leave none.

use super::*;
use lock_runtime::transaction::{Database, Session};
use std::assert_matches;

/// Sends the statements one by one, and ignores their errors.
async fn call<D>(db: D, key: &str, sql: &'static str, succeeds: bool) -> Result<bool, LockError>
where
    D: Database<Session: Session<Connection = sqlx::AnyConnection>>,
{
    let lock = alone()
        .lock(key)
        .remember(HOUR)
        .request(&500)
        .transaction(db);
    let ended = lock.run(move |tx, _| {
        Box::pin(async move {
            for statement in sql.split("; ") {
                let sent = sqlx::Executor::execute(&mut *tx, statement);
                // The error of a cancelled statement goes to the next one.
                let is_cancelled = statement.contains("pg_sleep");
                let time = if is_cancelled {
                    Duration::from_millis(50)
                } else {
                    HOUR
                };
                drop(tokio::time::timeout(time, sent).await);
            }
            succeeds.then_some(()).ok_or(())
        })
    });
    Ok(ended.await?.is_ok_and(|it| it.is_fresh))
}

async fn any(url: &str) -> sqlx::AnyPool {
    sqlx::any::install_default_drivers();
    let options = sqlx::any::AnyPoolOptions::new().max_connections(1);
    let db = options.connect(url).await.unwrap();
    create_table(&db).await.unwrap();
    db
}

#[tokio::test]
async fn only_a_proven_end_leaves_a_doubt() {
    let (postgres, _) = start().await;
    let db = any(&postgres.url()).await;
    let bodies = [
        ("ROLLBACK; INSERT INTO ledger DEFAULT VALUES", true),
        ("INSERT INTO ledger DEFAULT VALUES; COMMIT", true),
        ("ROLLBACK; SELECT 1 / length(pg_sleep(0.5)::text)", true),
        ("SELECT 1 / length(pg_sleep(0.5)::text)", false),
        ("RESET ALL", false),
        ("SELECT 1 / 0", false),
    ];
    for ((sql, leaves_doubt), succeeds) in
        bodies.into_iter().flat_map(|it| [(it, true), (it, false)])
    {
        let key = format!("{sql} {succeeds}");
        assert!(
            !call(&db, &key, sql, succeeds).await.unwrap_or(false),
            "{key}"
        );
        match call(&db, &key, "SELECT 1", true).await {
            Err(LockError::InDoubt { .. }) if leaves_doubt => {}
            Ok(true) if !leaves_doubt => {}
            retry => panic!("{key}: {retry:?}"),
        }
    }

    let hours = "SELECT DISTINCT round((receipt_ends_ms / 1000 - extract(epoch FROM now())) / 3600) FROM lock_claims_v1";
    assert_eq!(postgres.query(hours), "1", "a marker lasts for `remember`");
}

#[tokio::test]
async fn the_mark_replaces_no_result() {
    let (postgres, _) = start().await;
    let db = any(&postgres.url()).await;
    let other_call = "ROLLBACK; UPDATE lock_claims_v1 SET receipt = '1 result - null', receipt_ends_ms = expires_ms";
    let error = call(&db, "pay", other_call, true).await.unwrap_err();
    assert_matches!(error, LockError::Lost { .. });
    assert!(error.to_string().contains("ended early"), "{error}");
    assert!(!call(&db, "pay", "SELECT 1", true).await.unwrap());
}

async fn sqlite() -> (tempfile::TempDir, sqlx::AnyPool) {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("sqlite://{}/db?mode=rwc", directory.path().display());
    let db = any(&url).await;
    let ledger = sqlx::query("CREATE TABLE ledger (id INTEGER PRIMARY KEY)");
    ledger.execute(&db).await.unwrap();
    (directory, db)
}

#[tokio::test]
async fn a_commit_after_an_early_end_leaves_a_doubt_on_sqlite() {
    let (_directory, db) = sqlite().await;
    let bodies = [
        ("ROLLBACK; INSERT INTO ledger DEFAULT VALUES", true, true),
        ("ROLLBACK; INSERT INTO ledger DEFAULT VALUES", false, true),
        ("INSERT INTO ledger DEFAULT VALUES; COMMIT", false, true),
        ("INSERT INTO ledger DEFAULT VALUES", false, false),
        ("DELETE FROM lock_claims_v1", true, false),
    ];
    for (sql, succeeds, leaves_doubt) in bodies {
        let key = format!("{sql} {succeeds}");
        let first = call(&db, &key, sql, succeeds).await;
        assert!(!first.unwrap_or(false), "{key}");
        match call(&db, &key, "SELECT 1", true).await {
            Err(LockError::InDoubt { .. }) if leaves_doubt => {}
            Ok(true) if !leaves_doubt => {}
            retry => panic!("{key}: {retry:?}"),
        }
    }
}

#[tokio::test]
async fn a_marker_that_sqlite_rejects_is_logged() {
    lock_tests::logs::capture();
    let (_directory, db) = sqlite().await;
    let trigger = "CREATE TRIGGER no_marker BEFORE INSERT ON lock_claims_v1 WHEN NEW.receipt IS NOT NULL BEGIN SELECT RAISE(FAIL, 'no'); END";
    sqlx::query(trigger).execute(&db).await.unwrap();

    call(&db, "pay", "ROLLBACK", true).await.unwrap_err();
    let line = "ERROR message=transaction ended early, and a retry may repeat its work";
    assert!(lock_tests::logs::captured().contains(line));
}

#[tokio::test]
async fn the_mark_replaces_no_result_on_sqlite() {
    let (_directory, db) = sqlite().await;
    let other_call = "COMMIT; UPDATE lock_claims_v1 SET receipt = CAST('1 result - null' AS BLOB), receipt_ends_ms = expires_ms";
    assert!(!call(&db, "pay", other_call, false).await.unwrap());
    assert!(!call(&db, "pay", "SELECT 1", true).await.unwrap());
}

#[tokio::test]
async fn a_rollback_by_sqlite_leaves_a_doubt_only_if_the_body_ignores_it() {
    let (_directory, db) = sqlite().await;
    let refused = "INSERT OR ROLLBACK INTO lock_claims_v1 SELECT * FROM lock_claims_v1";
    assert!(!call(&db, "pay", refused, false).await.unwrap());
    assert!(call(&db, "pay", "SELECT 1", true).await.unwrap());

    // A body that ignores the error must store no result, even if the rollback has restored an earlier row.
    let expire = sqlx::query("UPDATE lock_claims_v1 SET receipt_ends_ms = 0");
    expire.execute(&db).await.unwrap();
    let error = call(&db, "pay", refused, true).await.unwrap_err();
    assert_matches!(error, LockError::Lost { .. });
    assert!(error.to_string().contains("ended early"), "{error}");
    let retry = call(&db, "pay", "SELECT 1", true).await;
    assert_matches!(retry, Err(LockError::InDoubt { .. }));
}

#[tokio::test]
async fn a_marker_that_cannot_be_written_is_logged() {
    lock_tests::logs::capture();
    let (postgres, _) = start().await;
    let db = any(&postgres.url()).await;
    find_rows_locked(&postgres, "NEW.owner = 'none'");

    let error = call(&db, "pay", "COMMIT", true).await.unwrap_err();
    assert_matches!(error, LockError::Lost { .. });
    let line = "ERROR message=transaction ended early, and a retry may repeat its work";
    assert!(lock_tests::logs::captured().contains(line));
}

#[tokio::test]
async fn a_rollback_by_sqlite_does_not_wait_for_the_next_writer() {
    lock_tests::logs::capture();
    let (directory, db) = sqlite().await;
    let trigger =
        "CREATE TRIGGER refuse BEFORE INSERT ON ledger BEGIN SELECT RAISE(ROLLBACK, 'no'); END";
    sqlx::query(trigger).execute(&db).await.unwrap();
    let other = any(&format!("sqlite://{}/db", directory.path().display())).await;

    let (sender, writer) = tokio::sync::oneshot::channel();
    let lock = alone().lock("pay").remember(HOUR).transaction(&db);
    let ended = lock.run(move |tx, _| {
        Box::pin(async move {
            let refused = sqlx::Executor::execute(tx, "INSERT INTO ledger DEFAULT VALUES").await;
            let writer = other.begin_with("BEGIN IMMEDIATE").await.unwrap();
            sender.send(writer).unwrap();
            refused.map(drop)
        })
    });
    ended.await.unwrap().unwrap_err();
    let log = lock_tests::logs::captured();
    assert!(!log.contains("ended early"), "{log}");

    writer.await.unwrap().rollback().await.unwrap();
    assert!(call(&db, "pay", "SELECT 1", true).await.unwrap());
}

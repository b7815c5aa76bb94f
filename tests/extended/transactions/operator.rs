//! `with_database`: the operator sees and clears what the table has.

use super::*;
use lock_runtime::admin::{FindingKind, LockStatus, ReceiptKind};
use lock_runtime::transaction::{Database, SharedDatabase};
use lock_tests::{Fleet, RedisServer};
use std::assert_matches;

/// Returns whether the body has run.
async fn run_job(locks: &LockManager, db: impl Database) -> bool {
    let lock = locks.lock("job").ttl(TTL).tick(5).redis_is_optional();
    lock.transaction(db)
        .run(|_, _| Box::pin(async { Ok::<_, ()>(()) }))
        .await
        .is_ok()
}

/// Returns whether the body has passed its point.
async fn pay(locks: &LockManager, db: impl SharedDatabase, key: &str, succeeds: bool) -> bool {
    let lock = locks.lock(key).ttl(TTL).remember(HOUR).database(db);
    let paid = lock.run(move |lease| async move {
        lease.point_of_no_return().await.map_err(|_| false)?;
        succeeds.then_some("paid").map(String::from).ok_or(true)
    });
    paid.await
        .unwrap()
        .map_or_else(|has_passed| has_passed, |paid| paid.is_fresh)
}

async fn sees_and_clears(db: impl Database + SharedDatabase) {
    let fleet = Fleet::of([RedisServer::options().also_permitted("+scan")]);
    let locks = fleet
        .builder()
        .prefix("shop:")
        .node_timeout(TTL / 6)
        .build()
        .unwrap();
    lock_tests::ready(&locks).await;
    let both = locks.with_database(&db);
    let calls = async || {
        [
            run_job(&locks, &db).await,
            pay(&locks, &db, "pay:done", true).await,
            pay(&locks, &db, "pay:öpen ,", false).await,
        ]
    };
    assert!(pay(&alone(), &db, "pay:other prefix", false).await);
    for is_down in [false, true] {
        assert_eq!((calls().await, calls().await), ([true; 3], [false; 3]));
        if is_down {
            fleet.servers()[0].kill();
        }
        let listing = both.list("", 10).await.unwrap();
        let listed: Vec<_> = listing
            .locks
            .iter()
            .map(|lock| (lock.key.as_str(), lock.receipt))
            .collect();
        assert_eq!(
            listed,
            [
                ("job", Some(ReceiptKind::JobRun)),
                ("pay:öpen ,", Some(ReceiptKind::Mark))
            ]
        );
        assert_eq!(listing.failed_nodes.len(), usize::from(is_down));
        assert!(
            listing.to_string().contains("in the database, expires in"),
            "{listing}"
        );
        assert!(both.list("", 1).await.unwrap().is_truncated);
        let done = both.inspect("pay:done").await.unwrap();
        assert_eq!(
            (
                done.status() == LockStatus::Unknown,
                done.result.unwrap().bytes
            ),
            (is_down, Some(6))
        );
        for wrong in [
            both.clear_result("job").await,
            both.clear_last_run("pay:done").await,
        ] {
            assert_matches!(wrong, Err(LockError::InvalidCall { .. }));
        }
        for cleared in [
            both.clear_last_run("job").await,
            both.clear_result("pay:done").await,
        ] {
            assert_eq!(cleared.unwrap().only_in_database, is_down);
        }
        // Without Redis, the marker's function may still be running.
        let marker = both.clear_result("pay:öpen ,").await;
        assert_eq!(marker.is_err_and(|error| error.is_outage()), is_down);
        let locks = both.list("", 10).await.unwrap().locks;
        let left = locks.iter().find_map(|lock| lock.receipt);
        assert_eq!(left, is_down.then_some(ReceiptKind::Mark));
    }
    assert!(both.clear_result("pay:done").await.unwrap_err().is_outage());
}

#[tokio::test]
async fn it_sees_and_clears_receipts_in_postgresql() {
    let (_postgres, db) = start().await;
    sees_and_clears(db).await;
}

#[tokio::test]
async fn it_sees_and_clears_receipts_in_sqlite() {
    sees_and_clears(sqlite().await).await;
}

#[tokio::test]
async fn a_mark_stays_while_its_lock_is_held() {
    let ((_postgres, db), locks) = (start().await, alone());
    let both = locks.with_database(db.clone());
    let lock = locks.lock("pay").ttl(TTL).remember(HOUR).database(&db);
    let paid = lock.run(|lease| async move {
        lease.point_of_no_return().await?;
        assert!(both.clear_result("pay").await.unwrap_err().is_busy());
        Ok::<_, LockError>(both.inspect("pay").await?.doubt.is_some())
    });
    assert!(paid.await.unwrap().unwrap().value);
}

#[tokio::test]
async fn a_long_list_skips_results_and_expired_marks() {
    let (postgres, db) = start().await;
    for (name, receipt, ends) in [
        ("a", "1 result - 7", "9e12"),
        ("b", "1 mark - 9 -", "5"),
        ("c", "1 mark - 9 -", "9e12"),
    ] {
        let row = format!("('pay:' || n || '{name}')::bytea, '', '{receipt}', {ends}, 9e12");
        postgres.query(&format!(
            "INSERT INTO lock_claims_v1 SELECT {row} FROM generate_series(1, 2500) n"
        ));
    }
    let listing = alone()
        .with_database(&db)
        .list("pay:", 10_000)
        .await
        .unwrap();
    assert_eq!((listing.locks.len(), listing.is_truncated), (2500, false));
}

#[tokio::test]
async fn check_names_a_missing_table_and_each_missing_permission() {
    let (postgres, _) = start().await;
    postgres.query("CREATE USER service");
    let db = connect(&postgres.url().replace("tests@", "service@"), 1).await;
    let problem = async || {
        let report = alone().with_database(&db).check().await;
        let mut findings = report.findings.iter();
        let finding = findings
            .find(|finding| finding.kind == FindingKind::Database)
            .unwrap();
        (finding.severity == lock_runtime::admin::Severity::Problem).then(|| finding.fix.clone())
    };
    for permission in ["SELECT", "INSERT", "UPDATE", "DELETE"] {
        postgres.query(&format!("GRANT ALL ON lock_claims_v1 TO service; REVOKE {permission} ON lock_claims_v1 FROM service"));
        assert!(problem().await.expect(permission).contains("GRANT"));
    }
    postgres.query("GRANT ALL ON lock_claims_v1 TO service");
    assert_eq!(problem().await, None);
    assert_eq!(postgres.query("SELECT count(*) FROM lock_claims_v1"), "0");
    postgres.query("DROP TABLE lock_claims_v1");
    assert!(problem().await.unwrap().contains("create_table"));
}

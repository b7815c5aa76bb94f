//! `SIGKILL` during a sale. The locks are in memory, so only the database survives.

use super::shop::{Place, Shop, listening};
use super::{order, receipt, send};
use lock_tests::{DEADLINE, eventually};
use std::process::Command;

const BETWEEN_THE_WRITES: &str = "BEFORE INSERT ON sales FOR EACH ROW";
const BEFORE_THE_COMMIT: &str =
    "AFTER UPDATE ON lock_claims_v1 FOR EACH ROW WHEN (NEW.receipt IS NOT NULL)";

/// A trigger holds up a sale at this moment, and the service is killed there. Returns the stock and the sales after that.
async fn kill_at(moment: &str, shop: &Shop, service: Command, headers: &str) -> (i64, i64) {
    let (mut process, address) = listening(service).await;
    match &shop.place {
        Place::Server(postgres) => {
            shop.execute("CREATE TABLE gate ()").await;
            shop.execute("CREATE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM FROM gate; RETURN NEW; END'").await;
            shop.execute(&format!(
                "CREATE TRIGGER hold {moment} EXECUTE FUNCTION hold()"
            ))
            .await;
            let mut gate = shop.pool.begin().await.unwrap();
            let close = sqlx::raw_sql("LOCK TABLE gate");
            close.execute(&mut *gate).await.unwrap();
            let _connection = send(&address, headers, 7, 9921).await;
            eventually(DEADLINE, "the sale is in the trigger", || {
                let waiting = "SELECT COUNT(*) FROM pg_locks WHERE relation = 'gate'::regclass AND NOT granted";
                postgres.query(waiting) == "1"
            })
            .await;
            process.kill();
            let found = shop.stock_and_sales().await;
            gate.rollback().await.unwrap();
            // This waits until the session of the killed process has ended its transaction.
            shop.execute("DROP FUNCTION hold CASCADE; DROP TABLE gate")
                .await;
            found
        }
        // The ballast does not fit into the cache. So the log grows before the commit, and shows where the sale is.
        Place::File(file, _) => {
            let spill = "INSERT INTO ballast VALUES (zeroblob(8000000))";
            let endless = "WITH RECURSIVE endless (n) AS (SELECT 1 UNION ALL SELECT n FROM endless) SELECT n FROM endless";
            shop.execute("CREATE TABLE ballast (bytes BLOB)").await;
            shop.execute(&format!(
                "CREATE TRIGGER hold {moment} BEGIN {spill}; SELECT COUNT(*) FROM ({endless}); END"
            ))
            .await;
            shop.execute("PRAGMA wal_checkpoint(TRUNCATE)").await;
            let log_size = || file.with_extension("db-wal").metadata().unwrap().len();
            assert_eq!(log_size(), 0);
            let _connection = send(&address, headers, 7, 9921).await;
            eventually(DEADLINE, "the sale is in the trigger", || {
                log_size() > 2_000_000
            })
            .await;
            process.kill();
            shop.execute("DROP TRIGGER hold; DROP TABLE ballast").await;
            shop.stock_and_sales().await
        }
    }
}

async fn a_crash_leaves_no_half_sale(shop: Shop) {
    let crashes = [
        (BETWEEN_THE_WRITES, ""),
        (BETWEEN_THE_WRITES, "Idempotency-Key: a1\r\n"),
        (BEFORE_THE_COMMIT, "Idempotency-Key: a2\r\n"),
    ];
    for (sold, (moment, key)) in (0..).zip(crashes) {
        let found = kill_at(moment, &shop, shop.service(), key).await;
        assert_eq!(found, (50 - sold, sold), "{moment} {key}");
        // With a key, the second retry comes after a crash that has followed the commit.
        for _ in 0..if key.is_empty() { 1 } else { 2 } {
            let (mut process, address) = listening(shop.service()).await;
            assert_eq!(order(&address, key, 7, 9921).await, receipt(7, 49 - sold));
            process.kill();
            assert_eq!(shop.stock_and_sales().await, (49 - sold, sold + 1));
        }
    }

    // Without the transaction, the same crash loses a piece.
    let mut lock_only = shop.service();
    lock_only.arg("--lock-only");
    let found = kill_at(BETWEEN_THE_WRITES, &shop, lock_only, "").await;
    assert_eq!(found, (46, 3));
}

#[tokio::test]
async fn a_crash_leaves_no_half_sale_in_sqlite() {
    a_crash_leaves_no_half_sale(Shop::sqlite().await).await;
}

#[tokio::test]
async fn a_crash_leaves_no_half_sale_in_postgresql() {
    a_crash_leaves_no_half_sale(Shop::postgres().await).await;
}

//! A function whose result key was edited is refused before its body runs. Each case has its own prefix, and plants the
//! rows of an earlier version, because that version's outline must not be in this program.

use super::once_per::{balance, dialect, query};
use super::{Connection, Driver};
use crate::{RedisServer, patient_builder};
use lock_runtime::transaction::{Database, Dialect};
use lock_runtime::{LockError, distributed_lock};
use std::sync::Arc;

pub(super) const TOP_UP: &str = concat!(module_path!(), "::top_up");
pub(super) const FEES: &str = concat!(module_path!(), "::fees");

const FIRST: u32 = 1;

/// In the year 2286.
pub(super) const LATER: u64 = 9_999_999_999_999;

async fn credit<D: Driver>(tx: &mut Connection<D>) -> Result<(), LockError> {
    let credit = "UPDATE account SET cents = cents + 1".to_owned();
    D::execute(tx, credit).await.expect("it is credited");
    Ok(())
}

#[distributed_lock(once_per = "top-up:{id}:v1", ttl = "30s", database = db, transaction = tx)]
pub(super) async fn top_up<D: Driver>(db: &Arc<D::Pool>, id: u32) -> Result<(), LockError> {
    credit::<D>(tx).await
}

#[distributed_lock(key = "job:fees", max_hold = "30d", tick = FIRST, ttl = "30s", database = db, transaction = tx)]
pub(super) async fn fees<D: Driver>(db: &Arc<D::Pool>) -> Result<(), LockError> {
    credit::<D>(tx).await
}

/// Inserts a row, with a record that ends at this time, if any. An existing row only gets the owner.
pub(super) async fn plant(db: &impl Database, key: &str, owner: &str, ends: Option<u64>) {
    let bytes = if dialect(db).await == Dialect::Sqlite {
        "BLOB"
    } else {
        "bytea"
    };
    let record = ends.map_or("NULL, 0".to_owned(), |ends| {
        format!("CAST('1 result - 0' AS {bytes}), {ends}")
    });
    let insert = format!(
        "INSERT INTO lock_claims_v1 (key, owner, expires_ms, receipt, receipt_ends_ms) \
         VALUES (CAST('{key}' AS {bytes}), CAST('{owner}' AS {bytes}), {LATER}, {record}) \
         ON CONFLICT (key) DO UPDATE SET owner = excluded.owner"
    );
    query(db, insert.leak()).await;
}

/// A name, its outlines in the table, further rows, and whether the call is refused.
type Case<'a> = (&'a str, &'a [&'a str], &'a [(&'a str, Option<u64>)], bool);

/// Needs the table `account`.
pub(super) async fn check_all<D: Driver>(db: &Arc<D::Pool>) {
    let redis = RedisServer::start();
    let (record, expired, claim) = (Some(LATER), Some(1), None);
    let cases: [Case; 11] = [
        (TOP_UP, &["topup:*:v1"], &[("topup:1:v1", record)], true),
        (
            TOP_UP,
            &["top-up:*"],
            &[("top-up:1", record), ("top-up:a:v1", record)],
            true,
        ),
        (FEES, &["cron:fees"], &[("cron:fees", record)], true),
        // 0.1.17 has written no outline.
        (TOP_UP, &[], &[("topup:1:v1", record)], false),
        (
            "another::function",
            &["topup:*:v1"],
            &[("topup:1:v1", record)],
            false,
        ),
        // A rollback returns to a known pair.
        (
            TOP_UP,
            &["topup:*:v1", "top-up:*:v1"],
            &[("topup:1:v1", record)],
            false,
        ),
        // A method of the same name still has that outline.
        (TOP_UP, &["job:fees"], &[("job:fees", record)], false),
        (
            TOP_UP,
            &["topup:*:v1"],
            &[("topup:1:v1", claim), ("topup:2:v1", expired)],
            false,
        ),
        (TOP_UP, &["topup:*:v1"], &[("topup:1:v2", record)], false),
        (
            TOP_UP,
            &["topup:*:v1"],
            &[("topup:1:v1", record), ("top-up:2:v1", record)],
            false,
        ),
        (FEES, &["cron:fees"], &[("cron:fees:2", record)], false),
    ];
    for (case, (name, outlines, rows, is_refused)) in cases.into_iter().enumerate() {
        let prefix = format!("case {case}:");
        for outline in outlines {
            plant(
                db,
                &format!("{prefix}lock-runtime:outline:{name} = {outline}"),
                "outline",
                None,
            )
            .await;
        }
        for (key, ends) in rows {
            plant(db, &format!("{prefix}{key}"), "ended", *ends).await;
        }

        let builder = patient_builder().node(redis.url()).prefix(prefix);
        let (locks, before) = (builder.build().expect("it is valid"), balance(db).await);
        for _ in 0..2 {
            let result = match name {
                FEES => locks.scope(fees::<D>(db)).await,
                _ => locks.scope(top_up::<D>(db, 1)).await,
            };
            match result {
                Err(error @ LockError::TransactionRefused { .. }) if is_refused => {
                    let change = format!("has lost the key `{}`", outlines[0]);
                    assert!(error.to_string().contains(&change), "{case}: {error}");
                }
                result => assert!(result.is_ok() && !is_refused, "{case}: {result:?}"),
            }
        }
        assert_eq!(balance(db).await == before, is_refused, "{case}");
    }
}

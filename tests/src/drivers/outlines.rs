//! The functions whose keys the tests of edited keys compare with the table. They are in a library, because the rows of an
//! earlier build say whether a function was in a library or in a binary.

#![allow(
    clippy::missing_errors_doc,
    reason = "their only errors are those of the lock"
)]

use super::once_per::{dialect, on_postgres, query};
use super::{Connection, Driver};
use crate::{RedisServer, patient_builder};
use lock_runtime::transaction::{Database, Dialect, create_table};
use lock_runtime::{LockError, LockManager, distributed_lock};
use std::sync::Arc;

/// The id of [`top_up`].
pub const TOP_UP: &str = concat!(module_path!(), "::top_up");
/// The id of [`fees`].
pub const FEES: &str = concat!(module_path!(), "::fees");
/// The id of [`card`].
pub const CARD: &str = concat!(module_path!(), "::card");
/// The id of [`Refund::execute`].
pub const REFUND: &str = concat!(module_path!(), "::Refund::execute");
/// The id of the same method of a type that does not exist.
pub const TRIAL: &str = concat!(module_path!(), "::Trial::execute");
/// The id of [`for_tenant`].
pub const TENANT: &str = concat!(module_path!(), "::for_tenant");

const FIRST: u32 = 1;

/// In the year 2286.
pub const LATER: u64 = 9_999_999_999_999;

async fn credit<D: Driver>(tx: &mut Connection<D>) -> Result<(), LockError> {
    let credit = "UPDATE account SET cents = cents + 1".to_owned();
    D::execute(tx, credit).await.expect("it is credited");
    Ok(())
}

/// A payment.
#[distributed_lock(once_per = "top-up:{id}:v1", ttl = "30s", database = db, transaction = tx)]
pub async fn top_up<D: Driver>(db: &Arc<D::Pool>, id: u32) -> Result<(), LockError> {
    credit::<D>(tx).await
}

/// A job.
#[distributed_lock(key = "job:fees", max_hold = "30d", tick = FIRST, ttl = "30s", database = db, transaction = tx)]
pub async fn fees<D: Driver>(db: &Arc<D::Pool>) -> Result<(), LockError> {
    credit::<D>(tx).await
}

/// Inserts a row, with a record that ends at this time, if any. An existing row only gets the owner.
pub async fn plant(db: &impl Database, key: &str, owner: &str, ends: Option<u64>) {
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

/// A payment without a transaction.
#[distributed_lock(idempotency_key = "card:{id}", remember = "1h", request = (), ttl = "30s", database = db)]
pub async fn card<D: Driver>(db: Arc<D::Pool>, id: u32) -> Result<(), LockError> {
    Ok(())
}

/// A type whose method is a payment.
#[derive(Debug)]
pub struct Refund;

impl Refund {
    /// A payment in a method.
    #[distributed_lock(once_per = "given-back:{id}", ttl = "30s", database = db, transaction = _tx)]
    pub async fn execute<D: Driver>(db: &Arc<D::Pool>, id: u32) -> Result<(), LockError> {
        Ok(())
    }
}

/// A payment with its own manager.
#[distributed_lock(once_per = "tenant:{id}", ttl = "30s", database = db, transaction = _tx, manager = locks, ignore = [locks])]
pub async fn for_tenant<D: Driver>(
    db: &Arc<D::Pool>,
    locks: &LockManager,
    id: u32,
) -> Result<(), LockError> {
    Ok(())
}

/// Runs each statement of the comparison through the driver. `tests/core/once_per/each_database` has the other cases.
pub async fn an_edited_key_and_a_new_prefix_are_refused<D: Driver>() {
    let redis = RedisServer::start();
    on_postgres::<D>(async |db| {
        let manager = |prefix| {
            let builder = patient_builder().node(redis.url()).prefix(prefix);
            builder.build().expect("it is valid")
        };
        let start = async |prefix| manager(prefix).scope(create_table(db)).await;

        start("a:").await.expect("the first build starts");
        let paid = manager("a:").scope(top_up::<D>(db, 1)).await;
        paid.expect("it pays");
        let error = start("b:").await.expect_err("the prefix is new");
        assert!(
            error.to_string().contains("under the prefix `a:`"),
            "{error}"
        );

        query(db, "DELETE FROM lock_claims_v1").await;
        let row = format!("a:lock-runtime:outline:lock_tests+lib {TOP_UP} = old:*");
        plant(db, &row, "outline live", None).await;
        plant(db, "a:old:1", "ended", Some(LATER)).await;
        let error = start("a:").await.expect_err("the key is edited");
        assert!(
            error.to_string().contains("has lost the key `old:*`"),
            "{error}"
        );
        let error = manager("a:").scope(top_up::<D>(db, 1)).await;
        error.expect_err("its first call is refused too");
    })
    .await;
}

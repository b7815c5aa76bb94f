//! Payments that would move the wrong money or give a retry another answer are rolled back.

use super::once_per::{balance, query};
use super::{Connection, Driver};
use lock_runtime::{LockError, LockManager, distributed_lock};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::assert_matches;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

async fn take<D: Driver>(tx: &mut Connection<D>) {
    let debit = "UPDATE account SET cents = cents - 1".to_owned();
    D::execute(tx, debit).await.expect("it is debited");
}

#[distributed_lock(key = "account", once_per = "keyed:{id}", ttl = "30s", database = db, transaction = tx)]
async fn keyed<D: Driver>(db: &Arc<D::Pool>, id: u32) -> Result<(), LockError> {
    take::<D>(tx).await;
    Ok(())
}

#[distributed_lock(key = "account", once_per = "optional:{id}", redis = optional, ttl = "30s", database = db, transaction = tx)]
async fn optional<D: Driver>(db: &Arc<D::Pool>, id: u32) -> Result<(), LockError> {
    take::<D>(tx).await;
    Ok(())
}

#[distributed_lock(once_per = "returns:{id}", ignore = [value], ttl = "30s", database = db, transaction = tx)]
async fn returns<D: Driver, T: Serialize + DeserializeOwned + Send + Sync>(
    db: &Arc<D::Pool>,
    id: u32,
    value: T,
) -> Result<T, LockError> {
    take::<D>(tx).await;
    Ok(value)
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Paid { cents: u32 },
    Refused { cents: u32, reason: String },
    Refunded { cents: u32 },
    Inner(Result<u8, String>),
}

#[distributed_lock(once_per = "inside:{id}", ignore = [value], ttl = "30s", database = db, transaction = tx)]
async fn inside_result<D: Driver>(
    db: &Arc<D::Pool>,
    id: u32,
    value: Untagged,
) -> Result<Result<Untagged, ()>, LockError> {
    take::<D>(tx).await;
    Ok(Ok(value))
}

#[derive(Debug, Serialize)]
struct Hidden(Result<u8, String>);

impl<'de> Deserialize<'de> for Hidden {
    fn deserialize<D: serde::Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let json = serde_json::Value::deserialize(input)?;
        serde_json::from_value(json)
            .map(Self)
            .map_err(serde::de::Error::custom)
    }
}

#[derive(Debug, Serialize, Deserialize)]
enum OwnResult {
    Ok(u8),
    Err(String),
}

#[derive(Debug, Serialize, Deserialize)]
struct Skips {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<serde_json::Value>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Flattened {
    #[serde(flatten)]
    inner: Skips,
}

fn next_id() -> u32 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// Makes a payment that returns `value`. It commits, unless it must fail with this advice.
async fn check<D: Driver, T>(db: &Arc<D::Pool>, value: T, advice: Option<&str>)
where
    T: Serialize + DeserializeOwned + Send + Sync + Debug,
{
    let (before, case) = (balance(db).await, format!("{value:?}"));
    let paid = LockManager::in_memory().scope(returns::<D, T>(db, next_id(), value));
    match (paid.await, advice) {
        (Ok(_), None) => {}
        (Err(error @ LockError::TransactionRefused { .. }), Some(advice)) => {
            assert!(error.to_string().contains(advice), "{case}: {error}");
        }
        (other, _) => panic!("{case}: {other:?}"),
    }
    assert_eq!(balance(db).await == before, advice.is_some(), "{case}");
}

/// Needs the table `account`.
pub(super) async fn check_all<D: Driver>(db: &Arc<D::Pool>) {
    query(db, "UPDATE account SET cents = 100").await;
    let down = LockManager::unavailable();
    let error = down.scope(keyed::<D>(db, 1)).await.expect_err("an outage");
    assert_matches!(error, LockError::NoQuorum { .. });
    down.scope(optional::<D>(db, 1)).await.expect("it pays");
    down.scope(returns::<D, _>(db, next_id(), ()))
        .await
        .expect("it has no lock key");
    assert_eq!(balance(db).await, "98");

    let (cents, reason) = (1, || "low".to_owned());
    let refused = Untagged::Refused {
        cents,
        reason: reason(),
    };
    check::<D, _>(db, vec![refused], Some("reorder")).await;
    check::<D, _>(db, Untagged::Refunded { cents }, Some("two rollouts")).await;
    check::<D, _>(db, Untagged::Inner(Err(reason())), Some("your own enum")).await;
    check::<D, _>(db, Hidden(Err(reason())), Some("your own enum")).await;
    check::<D, _>(db, [f64::NAN], Some("NaN")).await;
    check::<D, _>(db, Some(f64::INFINITY), Some("infinity")).await;
    let inside = inside_result::<D>(db, 1, Untagged::Refunded { cents });
    down.scope(inside).await.expect_err("it reads back as paid");

    check::<D, _>(db, Untagged::Paid { cents }, None).await;
    check::<D, _>(db, Hidden(Ok(1)), None).await;
    let skips = || Skips {
        note: Some(serde_json::Value::Null),
    };
    check::<D, _>(db, (skips(), Flattened { inner: skips() }), None).await;
    check::<D, _>(db, OwnResult::Err(reason()), None).await;
    check::<D, _>(db, (Some(None::<u8>), Some(())), None).await;
    check::<D, _>(db, Some(None::<u8>), None).await;
    check::<D, _>(db, (0..50).collect::<std::collections::HashSet<u8>>(), None).await;
}

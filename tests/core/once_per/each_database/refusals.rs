//! Payments that would move the wrong money or give a retry another answer are rolled back.

use super::{Db, Pool, with_database};
use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::drivers::once_per::balance;
use lock_tests::drivers::{Connection, Driver};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::assert_matches;
use std::fmt::Debug;

async fn take(tx: &mut Connection<Db>) {
    let debit = "UPDATE account SET cents = cents - 1".to_owned();
    Db::execute(tx, debit).await.expect("it is debited");
}

#[distributed_lock(key = "account", once_per = "keyed:{id}", ttl = "30s", database = db, transaction = tx)]
async fn keyed(db: &Pool, id: u32) -> Result<(), LockError> {
    take(tx).await;
    Ok(())
}

#[distributed_lock(key = "account", once_per = "optional:{id}", redis = optional, ttl = "30s", database = db, transaction = tx)]
async fn optional(db: &Pool, id: u32) -> Result<(), LockError> {
    take(tx).await;
    Ok(())
}

#[distributed_lock(once_per = "returns:{id}", ignore = [value], ttl = "30s", database = db, transaction = tx)]
async fn returns<T: Serialize + DeserializeOwned + Send + Sync>(
    db: &Pool,
    id: u32,
    value: T,
) -> Result<T, LockError> {
    take(tx).await;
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
async fn inside_result(
    db: &Pool,
    id: u32,
    value: Untagged,
) -> Result<Result<Untagged, ()>, LockError> {
    take(tx).await;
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

/// Makes a payment that returns `value`. It commits, unless it must fail with this advice.
async fn check<T>(db: &Pool, (value, advice): (T, Option<&str>))
where
    T: Serialize + DeserializeOwned + Send + Sync + Debug,
{
    let (before, case) = (balance(db).await, format!("{value:?}"));
    let paid = LockManager::in_memory().scope(returns(db, 1, value));
    match (paid.await, advice) {
        (Ok(_), None) => {}
        (Err(error @ LockError::TransactionRefused { .. }), Some(advice)) => {
            assert!(error.to_string().contains(advice), "{case}: {error}");
        }
        (other, _) => panic!("{case}: {other:?}"),
    }
    assert_eq!(balance(db).await == before, advice.is_some(), "{case}");
}

#[tokio::test]
async fn only_a_payment_with_a_lock_key_needs_redis() {
    with_database(async |db| {
        let down = LockManager::unavailable();
        let error = down.scope(keyed(db, 1)).await.expect_err("an outage");
        assert_matches!(error, LockError::NoQuorum { .. });
        down.scope(optional(db, 1)).await.expect("it pays");
        let paid = down.scope(returns(db, 1, ())).await;
        paid.expect("it has no lock key");
        assert_eq!(balance(db).await, "98");
    })
    .await;
}

#[tokio::test]
async fn a_value_inside_a_result_is_checked_too() {
    with_database(async |db| {
        let inside = inside_result(db, 1, Untagged::Refunded { cents: 1 });
        let paid = LockManager::unavailable().scope(inside).await;
        paid.expect_err("it reads back as paid");
    })
    .await;
}

fn reason() -> String {
    "low".to_owned()
}

fn skips() -> Skips {
    let note = Some(serde_json::Value::Null);
    Skips { note }
}

cases! {
    check:
    a_variant_behind_a_shorter_one_is_refused => (vec![Untagged::Refused { cents: 1, reason: reason() }], Some("reorder")),
    a_variant_like_an_earlier_one_is_refused => (Untagged::Refunded { cents: 1 }, Some("two rollouts")),
    an_error_in_an_untagged_enum_is_refused => (Untagged::Inner(Err(reason())), Some("your own enum")),
    a_hidden_error_is_refused => (Hidden(Err(reason())), Some("your own enum")),
    not_a_number_is_refused => ([f64::NAN], Some("NaN")),
    infinity_is_refused => (Some(f64::INFINITY), Some("infinity")),
    the_first_variant_commits => (Untagged::Paid { cents: 1 }, None),
    a_hidden_success_commits => (Hidden(Ok(1)), None),
    a_skipped_null_commits => ((skips(), Flattened { inner: skips() }), None),
    an_error_of_an_own_enum_commits => (OwnResult::Err(reason()), None),
    nested_options_in_a_tuple_commit => ((Some(None::<u8>), Some(())), None),
    a_nested_option_commits => (Some(None::<u8>), None),
    a_set_commits => ((0..50).collect::<std::collections::HashSet<u8>>(), None),
}

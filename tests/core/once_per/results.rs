//! Which return values commit, which decline, and what a decline costs.

use super::*;
use crate::transactions::faulty::Faulty;
use axum::Json;
use futures_util::FutureExt;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use std::assert_matches;
use std::fmt::Debug;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

async fn ledger() -> SqlitePool {
    let db = sqlite().await;
    let table = sqlx::query("CREATE TABLE ledger (entry)");
    table.execute(&db).await.unwrap();
    db
}

async fn write(tx: &mut SqliteConnection) -> Result<(), Error> {
    let entry = sqlx::query("INSERT INTO ledger VALUES (1)");
    entry.execute(tx).await?;
    Ok(())
}

/// Returns the number of committed writes, and the stored JSON.
async fn outcome(db: &SqlitePool) -> (i64, String) {
    let writes = sqlx::query_scalar("SELECT count(*) FROM ledger");
    let (_, record) = records(db).await.pop().unwrap_or_default();
    let json = record.splitn(4, ' ').last().unwrap().to_owned();
    (writes.fetch_one(db).await.unwrap(), json)
}

#[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [value], ttl = "30s", database = db, transaction = tx)]
async fn generic<T: Serialize + DeserializeOwned>(
    db: &SqlitePool,
    id: u8,
    value: T,
) -> Result<T, Error> {
    write(tx).await?;
    Ok(value)
}

#[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [value], ttl = "30s", database = db, transaction = tx)]
async fn in_json<T: Serialize + DeserializeOwned>(
    db: &SqlitePool,
    id: u8,
    value: T,
) -> anyhow::Result<Json<T>> {
    write(tx).await?;
    Ok(Json(value))
}

/// Returns `value` from both functions, and retries each with the other.
async fn assert_outcome<T>(value: T, writes: i64, json: &str)
where
    T: Serialize + DeserializeOwned + Clone + Debug + PartialEq,
{
    for is_json in [false, true] {
        let db = ledger().await;
        for is_json in [is_json, !is_json] {
            let call = async {
                if is_json {
                    in_json(&db, 1, value.clone()).await.unwrap().0
                } else {
                    generic(&db, 1, value.clone()).await.unwrap()
                }
            };
            assert_eq!(alone().scope(call).await, value);
        }
        assert_eq!(outcome(&db).await, (writes, json.to_owned()));
    }
}

#[tokio::test]
async fn each_value_commits_unless_it_is_a_nested_err() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Receipt {
        cents: u8,
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Status {
        Refused,
        Ok(u8),
        Err(u8),
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Reply {
        Ok(u8),
        Err(u8),
    }

    assert_outcome(Receipt { cents: 5 }, 1, r#"{"Ok":{"cents":5}}"#).await;
    assert_outcome((1, "0.10".to_owned()), 1, r#"{"Ok":[1,"0.10"]}"#).await;
    assert_outcome(Status::Refused, 1, r#"{"Ok":"Refused"}"#).await;
    assert_outcome(Reply::Err(2), 1, r#"{"Ok":{"Err":2}}"#).await;
    assert_outcome(Ok::<Result<u8, u8>, u8>(Err(2)), 1, r#"{"Ok":{"Err":2}}"#).await;
    assert_outcome(Err::<u8, u8>(2), 0, r#"{"Err":2}"#).await;
    assert_outcome(Box::new(Err::<u8, u8>(2)), 0, r#"{"Err":2}"#).await;
}

/// 0.1.15 stores the same JSON for these values.
#[tokio::test]
async fn a_newtype_around_a_result_declines() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Newtype<T>(T);
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(transparent)]
    struct Transparent<T> {
        inner: T,
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Reply {
        Ok(u8),
        Err(u8),
    }

    let (inner, declined) = (Err::<u8, u8>(2), r#"{"Ok":{"Err":2}}"#);
    assert_outcome(Newtype(inner), 0, declined).await;
    assert_outcome(Newtype(Box::new(Newtype(inner))), 0, declined).await;
    assert_outcome(Newtype(Transparent { inner }), 0, declined).await;
    assert_outcome(Transparent { inner }, 0, r#"{"Err":2}"#).await;

    assert_outcome(Newtype(Ok::<u8, u8>(2)), 1, r#"{"Ok":{"Ok":2}}"#).await;
    assert_outcome(Newtype(Reply::Err(2)), 1, declined).await;
    let nested = Newtype(Ok::<_, u8>(inner));
    assert_outcome(nested, 1, r#"{"Ok":{"Ok":{"Err":2}}}"#).await;
}

#[tokio::test]
async fn a_success_commits_if_its_deserializer_does_not_ask_for_the_result_first() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Reply(#[serde(deserialize_with = "through_value")] Result<u8, u8>);

    fn through_value<'de, D: Deserializer<'de>>(data: D) -> Result<Result<u8, u8>, D::Error> {
        serde_json::from_value(Value::deserialize(data)?).map_err(serde::de::Error::custom)
    }

    assert_outcome(Reply(Ok(2)), 1, r#"{"Ok":{"Ok":2}}"#).await;
}

#[tokio::test]
async fn a_deserializer_that_unwraps_panics_with_advice_before_the_body_runs() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Id(#[serde(deserialize_with = "unwrapping")] String);

    #[expect(clippy::unnecessary_wraps, reason = "serde requires this signature")]
    fn unwrapping<'de, D: Deserializer<'de>>(data: D) -> Result<String, D::Error> {
        Ok(String::deserialize(data).unwrap())
    }

    #[distributed_lock(once_per = "pay:{id}", name = "pay", database = db, transaction = _tx)]
    async fn owning(db: SqlitePool, id: u8) -> Result<Id, Error> {
        panic!("the body ran")
    }

    #[distributed_lock(once_per = "pay:{id}", name = "pay", database = db, transaction = _tx)]
    async fn borrowing(db: &SqlitePool, id: u8) -> Result<Id, Error> {
        panic!("the body ran")
    }

    let db = sqlite().await;
    for call in [owning(db.clone(), 1).boxed(), borrowing(&db, 1).boxed()] {
        let ended = AssertUnwindSafe(alone().scope(call)).catch_unwind().await;
        let message = ended.unwrap_err().downcast::<String>().unwrap();
        for part in [
            "`once_per` is inspecting the result's type",
            "must return this error instead of unwrapping it",
        ] {
            assert!(message.contains(part), "{message}");
        }
    }
    assert_eq!(records(&db).await, []);
}

/// The reference warns of each of these outcomes.
#[tokio::test]
async fn a_decline_is_unreadable_or_misread_after_its_newtype_is_added_or_removed() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Reply(Result<Value, u8>);

    let (db, locks) = (ledger().await, alone());
    let assert_unreadable = |error| assert_matches!(error, LockError::Unreadable { .. });
    let bare = Err::<Value, u8>(2);

    let first = locks.scope(generic(&db, 1, bare.clone())).await;
    assert_eq!(first.unwrap(), bare);
    let added = locks.scope(generic(&db, 1, Reply(bare.clone()))).await;
    assert_unreadable(lock_error(added));

    let first = locks.scope(generic(&db, 2, Reply(bare.clone()))).await;
    assert_eq!(first.unwrap().0, bare);
    let removed = locks.scope(generic(&db, 2, Err::<u8, u8>(2))).await;
    assert_unreadable(lock_error(removed));
    let lenient = locks.scope(generic(&db, 2, bare)).await;
    assert_eq!(lenient.unwrap(), Ok(serde_json::json!({"Err": 2})));
}

#[tokio::test]
async fn without_once_per_a_wrapped_err_commits_in_the_form_of_a_nested_one() {
    #[derive(Serialize, Deserialize)]
    #[serde(transparent)]
    struct Committed(Result<(), u8>);

    #[distributed_lock(key = "pay", ttl = "30s", remember = "1h", request = (), database = db, transaction = tx, name = "pay")]
    async fn pay(db: SqlitePool) -> Result<Committed, Error> {
        write(tx).await?;
        Ok(Committed(Err(2)))
    }

    let db = ledger().await;
    for _attempt in 0..2 {
        assert_eq!(alone().scope(pay(db.clone())).await.unwrap().0, Err(2));
    }
    assert_eq!(outcome(&db).await, (1, r#"{"Err":2}"#.to_owned()));
}

#[tokio::test]
async fn an_alias_can_put_any_type_into_a_nested_result() {
    /// Stands for a `Json` that implements the traits of serde, like the one of sqlx.
    #[derive(Serialize, Deserialize)]
    struct Json<T>(T);
    type Decided<T> = Result<Result<T, u8>, Error>;

    macro_rules! assert_declines {
        ($($output:tt)*) => {{
            #[distributed_lock(once_per = "pay:{id}", name = "pay", ttl = "30s", database = db, transaction = tx)]
            async fn pay(db: SqlitePool, id: u8) -> $($output)* {
                write(tx).await?;
                Ok(Err(2))
            }

            let db = ledger().await;
            assert!(alone().scope(pay(db.clone(), 1)).await.unwrap().is_err());
            assert_eq!(outcome(&db).await, (0, r#"{"Err":2}"#.to_owned()));
        }};
    }
    assert_declines!(Decided<bool>);
    assert_declines!(Decided<Option<u8>>);
    assert_declines!(Decided<Json<u8>>);
}

#[tokio::test]
async fn a_refusal_in_err_rolls_back_and_is_not_stored() {
    #[distributed_lock(once_per = "pay:{id}", name = "pay", ttl = "30s", database = db, transaction = tx)]
    async fn pay(db: &SqlitePool, id: u8) -> anyhow::Result<u8> {
        write(tx).await?;
        anyhow::bail!("the balance is too low")
    }

    let db = ledger().await;
    alone().scope(pay(&db, 1)).await.unwrap_err();
    assert_eq!(outcome(&db).await, (0, String::new()));
}

#[tokio::test]
async fn only_a_function_that_can_decline_sets_a_savepoint() {
    #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [wrap], ttl = "30s", database = db, transaction = tx)]
    async fn has_savepoint<T: Serialize + DeserializeOwned>(
        db: &SqlitePool,
        id: u8,
        wrap: fn(bool) -> T,
    ) -> Result<T, Error> {
        let undo = sqlx::query("ROLLBACK TO lock_runtime_body");
        Ok(wrap(undo.execute(tx).await.is_ok()))
    }

    let db = sqlite().await;
    let nested = alone().scope(has_savepoint(&db, 1, Ok::<_, ()>));
    assert_eq!(nested.await.unwrap(), Ok(true));
    let plain = alone().scope(has_savepoint(&db, 2, u8::from));
    assert_eq!(plain.await.unwrap(), 0);
}

/// A `MultiXact` outlives its transaction, and slows the row's later readers while an old snapshot is open.
#[tokio::test]
async fn payments_and_declines_on_an_existing_account_create_no_multixact() {
    #[distributed_lock(key = "account", once_per = "pay:{id}", name = "pay", ttl = "30s", database = db, transaction = tx)]
    async fn pay(db: &PgPool, id: u8) -> Result<Result<(), ()>, Error> {
        book(tx, "account", "payment").await?;
        Ok(if id == 3 { Err(()) } else { Ok(()) })
    }

    let (postgres, db) = start().await;
    let age = "SELECT mxid_age(datminmxid) FROM pg_database WHERE datname = current_database()";
    let before = postgres.query(age);
    for id in 1..=4 {
        let decided = alone().scope(pay(&db, id)).await.unwrap();
        assert_eq!(decided.is_err(), id == 3);
    }
    assert_eq!(rows(&postgres), "3");
    assert_eq!(postgres.query(age), before);
}

#[tokio::test]
async fn a_decline_is_stored_if_the_function_requires_redis() {
    #[distributed_lock(once_per = "pay:{id}", name = "pay", ignore = [reason], redis = required, ttl = "30s", database = db, transaction = tx)]
    async fn pay(db: &PgPool, id: u8, reason: u8) -> Result<Result<(), u8>, Error> {
        book(tx, "account", "").await?;
        Ok(Err(reason))
    }

    let (postgres, db) = start().await;
    for reason in [1, 2] {
        assert_eq!(alone().scope(pay(&db, 1, reason)).await.unwrap(), Err(1));
    }
    assert_eq!(rows(&postgres), "0");
}

#[tokio::test]
async fn a_fault_at_any_step_of_a_decline_commits_nothing_and_leaves_no_doubt() {
    #[distributed_lock(once_per = "pay:{id}", name = "pay", ttl = "30s", database = db, transaction = tx)]
    async fn pay(db: &Faulty, id: isize) -> Result<Result<(), ()>, Error> {
        book(tx, "account", "").await?;
        Ok(Err(()))
    }

    let (postgres, db) = start().await;
    let mut failures = 0;
    for moment in 0..24 {
        let (db, moments) = (db.clone(), Arc::new(moment.into()));
        let faulty = Faulty { db, moments };
        let first = alone().scope(pay(&faulty, moment)).await;
        if first.is_err() {
            let error = lock_error(first);
            assert!(
                !matches!(error, LockError::Lost { .. }),
                "at {moment}: {error}"
            );
            failures += 1;
        }

        faulty
            .moments
            .store(-1, std::sync::atomic::Ordering::SeqCst);
        let retry = alone().scope(pay(&faulty, moment)).await;
        assert_eq!(retry.unwrap(), Err(()), "at {moment}");
    }
    assert!((10..24).contains(&failures), "{failures}");
    assert_eq!(rows(&postgres), "0");
}

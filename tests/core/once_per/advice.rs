//! Errors and log lines advise only what `once_per` accepts.

use super::*;
use lock_tests::logs;
use std::assert_matches;
use std::time::SystemTime;

#[distributed_lock(once_per = "pay:{id}", name = "pay", ttl = "30s", database = db, transaction = _tx)]
async fn pay<K, T>(db: SqlitePool, id: K, order: T) -> Result<(), Error>
where
    K: Serialize + Send + 'static,
    T: Serialize + Send + 'static,
{
    Ok(())
}

#[tokio::test]
async fn a_value_that_is_neither_a_string_nor_an_integer_is_an_invalid_key() {
    let db = sqlite().await;
    for value in ["null", "true", "1.0", "[1]", r#"{"id":1}"#] {
        let value: serde_json::Value = value.parse().unwrap();
        let error = lock_error(alone().scope(pay(db.clone(), value, ())).await);
        assert_matches!(error, LockError::InvalidKey { .. });
        let advice = "`{id}` in `once_per` must serialize as a string or an integer";
        assert!(error.to_string().contains(advice), "{error}");
    }
    assert_eq!(records(&db).await, []);
}

#[tokio::test]
async fn a_missing_or_empty_id_is_an_invalid_key() {
    let db = sqlite().await;
    for id in [None, Some("")] {
        let error = lock_error(alone().scope(pay(db.clone(), id, ())).await);
        assert_matches!(error, LockError::InvalidKey { .. });
        for part in ["require a key", "gives up the protection against retries"] {
            assert!(error.to_string().contains(part), "{error}");
        }
    }
    assert_eq!(records(&db).await, []);
}

#[tokio::test]
async fn another_value_may_be_empty_and_so_may_the_last_beside_an_idempotency_key() {
    #[distributed_lock(once_per = "pair:{first}:{last}", ttl = "30s", database = db, transaction = _tx)]
    async fn pair(db: &SqlitePool, first: impl Serialize, last: &str) -> Result<(), Error> {
        Ok(())
    }

    let db = sqlite().await;
    let key: lock_runtime::IdempotencyKey = "k".parse().unwrap();
    let calls = Box::pin(async {
        pair(&db, "", "k").await.unwrap();
        pair(&db, &key, "").await.unwrap();
        pair(&db, key.clone(), "").await.unwrap();
        lock_error(pair(&db, "k", "").await)
    });
    let error = alone().scope(calls).await;
    assert!(
        error
            .to_string()
            .contains("`{last}` in `once_per` is empty")
    );
    let keys: Vec<_> = records(&db).await.into_iter().map(|it| it.0).collect();
    assert_eq!(keys, ["pair::k", "pair:k:"]);
}

#[tokio::test]
async fn a_timestamp_among_the_parameters_causes_a_warning_that_names_ignore() {
    logs::capture();
    let db = sqlite().await;
    let call = |now| alone().scope(pay(db.clone(), 1, now));
    call(SystemTime::UNIX_EPOCH).await.unwrap();
    let error = lock_error(call(SystemTime::now()).await);
    assert_matches!(error, LockError::Conflict { .. });

    let log = logs::captured();
    let lines: Vec<_> = log.lines().filter(|it| it.contains("rejected")).collect();
    let is_advice = |line: &str| line.starts_with("WARN") && line.contains("`ignore`");
    assert_matches!(&*lines, [line] if is_advice(line), "{log}");
}

#[tokio::test]
async fn a_parameter_that_fails_to_serialize_is_named() {
    let before_1970 = SystemTime::UNIX_EPOCH - HOUR;
    let error = lock_error(alone().scope(pay(sqlite().await, 1, before_1970)).await);
    let text = error.to_string();
    assert!(
        text.contains("parameter `order`") && text.contains("`ignore`"),
        "{text}"
    );
    assert!(text.contains("its id belongs in the template"), "{text}");
    assert!(!text.contains("`request`"), "{text}");
}

#[tokio::test]
async fn a_lock_inside_the_body_is_rejected_without_advising_a_second_attribute() {
    #[distributed_lock(once_per = "outer:{id}", ignore = [inner], ttl = "30s", database = db, transaction = _tx)]
    async fn outer(
        db: SqlitePool,
        id: u8,
        inner: BoxFuture<'static, Result<(), Error>>,
    ) -> Result<(), Error> {
        inner.await
    }
    #[distributed_lock(key = "plain")]
    async fn plain() -> Result<(), Error> {
        Ok(())
    }

    let db = sqlite().await;
    let calls: [BoxFuture<'static, _>; 2] = [Box::pin(plain()), Box::pin(pay(db.clone(), 1, ()))];
    for inner in calls {
        let error = lock_error(alone().scope(outer(db.clone(), 1, inner)).await);
        assert_matches!(error, LockError::InvalidCall { .. });
        assert!(!error.to_string().contains("attribute"), "{error}");
    }
}

#[tokio::test]
async fn a_call_outside_tokio_is_rejected_without_advising_on_cancel() {
    let call = alone().scope(pay(sqlite().await, 1, ()));
    let outside = std::thread::spawn(|| futures_executor::block_on(call));
    let error = lock_error(outside.join().unwrap()).to_string();
    assert!(
        error.ends_with("`once_per` needs a tokio runtime; call the function in one"),
        "{error}"
    );
}

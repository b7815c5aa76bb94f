//! Mistakes in the test itself, and calls that it does not record.

use super::*;

#[tokio::test]
async fn a_table_with_rows_is_refused_before_the_file_or_the_calls_are_used() {
    let (db, recording) = (sqlite().await, Recording::new());
    alone().scope(one_debit(&db)).await.unwrap();
    std::fs::create_dir_all(&recording.path).unwrap();

    let calls = async { Err("they have run") };
    let message = panic_of(assert_replays(&db, &recording.path, calls)).await;
    let message = message.unwrap();
    assert!(message.contains("needs a new test database"), "{message}");
    assert!(!message.to_lowercase().contains("delet"), "{message}");
}

#[tokio::test]
async fn calls_that_fail_or_use_no_key_record_nothing() {
    let recording = Recording::new();
    let failing =
        async |db: &SqlitePool| one_debit(db).await.and(Err(sqlx::Error::PoolClosed.into()));
    recording
        .assert_fails(failing, &["The calls returned an error: Sql(PoolClosed)"])
        .await;

    let no_call = async |_: &SqlitePool| lock_runtime::installed().map(drop);
    recording
        .assert_fails(no_call, &["used no result key"])
        .await;

    let swallowed = async |db: &SqlitePool| {
        debit(db, 2, 0).await.unwrap_err();
        one_debit(db).await
    };
    recording
        .assert_fails(
            swallowed,
            &["`replay-debit:2` ended without a stored result, because its body"],
        )
        .await;

    let elsewhere = async |_: &SqlitePool| one_debit(&sqlite().await).await;
    recording
        .assert_fails(elsewhere, &["it uses another database"])
        .await;
    assert_eq!(recording.text(), None);
}

#[tokio::test]
async fn a_result_in_redis_cannot_be_checked() {
    #[distributed_lock(idempotency_key = "replay-redis:{id}", remember = "1h", request = ())]
    async fn in_redis(id: u8) -> Result<(), LockError> {
        Ok(())
    }

    let parts = ["`replay-redis:1` has `remember` but no `database`"];
    Recording::new()
        .assert_fails(async |_| in_redis(1).await, &parts)
        .await;
}

#[tokio::test]
async fn a_function_with_its_own_manager_must_get_that_of_the_test() {
    #[distributed_lock(once_per = "replay-own:{id}", database = db, transaction = _tx, manager = locks, ignore = [locks])]
    async fn pay(db: &SqlitePool, locks: &LockManager, id: u8) -> Result<(), LockError> {
        Ok(())
    }

    let recording = Recording::new();
    let with_another = async |db: &SqlitePool| pay(db, &alone(), 1).await;
    recording
        .assert_fails(
            with_another,
            &["Another manager has written `replay-own:1`", "installed()"],
        )
        .await;

    recording
        .assert_adds(async |db| pay(db, &lock_runtime::installed()?, 1).await)
        .await;
    recording
        .assert_fails(with_another, &["or used `replay-own:1`", "another manager"])
        .await;
}

#[tokio::test]
async fn a_payment_is_recorded_inside_a_job_but_not_inside_a_stored_result() {
    #[distributed_lock(idempotency_key = "replay-outer:{id}", remember = "1h", request = (), database = db)]
    async fn checkout(db: SqlitePool, id: u8) -> Result<u8, Error> {
        debit(&db, id, 10).await
    }
    #[distributed_lock(key = "replay-job:billing", every = "1h", max_hold = "1m")]
    async fn billing(db: &SqlitePool) -> Result<(), Error> {
        one_debit(db).await
    }

    let calls = async |db: &SqlitePool| {
        billing(db)
            .await
            .and(checkout(db.clone(), 2).await.map(drop))
    };
    let text = Recording::of(calls).await.text().unwrap();
    for key in ["replay-job:billing", "replay-debit:1", "replay-outer:2"] {
        assert!(text.contains(key), "{text}");
    }
    assert!(!text.contains("replay-debit:2"), "{text}");
}

#[tokio::test]
async fn a_payment_that_a_skipped_body_spawns_is_named_as_a_possible_mistake() {
    #[distributed_lock(idempotency_key = "replay-spawner:{id}", remember = "1h", request = (), database = db)]
    async fn checkout(db: SqlitePool, id: u8) -> Result<(), Error> {
        let db = db.clone();
        let payment = lock_runtime::installed()?.scope(async move { one_debit(&db).await });
        tokio::spawn(payment).await.unwrap()
    }
    let calls = async |db: &SqlitePool| checkout(db.clone(), 1).await;

    let recording = Recording::new();
    assert!(
        recording
            .run(calls)
            .await
            .unwrap()
            .contains("Commit that file")
    );
    let parts = ["or used `replay-debit:1`", "be spawned by a body"];
    recording.assert_fails(calls, &parts).await;
}

//! A caller gets `Ok` only after a commit of its own has waited for the disk and the standby.

use super::*;
use lock_runtime::distributed_lock;
use std::assert_matches;

#[distributed_lock(key = "pay", ttl = "30s", wait = "1m", remember = "1h", request = (), database = db, transaction = tx, name = "pay")]
async fn pay(db: PgPool) -> Result<(), Error> {
    book(tx, "account", "").await.map(drop)
}

#[distributed_lock(key = "job", ttl = "30s", wait = "1m", max_hold = "30d", tick = HOUR.as_secs(), database = db, transaction = tx, name = "job")]
async fn job(db: PgPool) -> Result<(), Error> {
    book(tx, "account", "").await.map(drop)
}

async fn a_retry_waits_for_the_standby(call: impl AsyncFn(PgPool) -> Result<(), Error>) {
    let ((mut primary, db), locks) = (start().await, alone());
    let mut standby = primary.synchronous_standby();
    standby.stop();
    for attempt in ["the first call", "its retry"] {
        let mut call = std::pin::pin!(locks.scope(call(db.clone())));
        let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
        tokio::select! {
            ended = &mut call => panic!("{attempt} has not waited: {ended:?}"),
            () = until(&primary, waiting, "1") => primary.crash(),
        }
        let error = lock_error(call.await);
        assert_matches!(error, LockError::CommitUnknown { .. });
        assert!(
            error
                .to_string()
                .contains("a retry is safe if the function with `transaction`"),
            "{error}"
        );
        assert_eq!(rows(&primary), "1");
    }
    primary.stop();
    standby.start_again();
    standby.take_over_from(&primary);
    assert_eq!(rows(&standby), "0");
    locks.scope(call(db)).await.unwrap();
    assert_eq!(rows(&standby), "1");
}

#[tokio::test]
async fn the_retry_of_a_payment_waits_for_the_standby() {
    a_retry_waits_for_the_standby(pay).await;
}

#[tokio::test]
async fn the_retry_of_a_payment_without_redis_waits_for_the_standby() {
    #[distributed_lock(key = "pay", ttl = "30s", wait = "1m", remember = "1h", request = (), database = db, transaction = tx, redis = optional, name = "pay")]
    async fn pay(db: PgPool) -> Result<(), Error> {
        book(tx, "account", "").await.map(drop)
    }
    a_retry_waits_for_the_standby(pay).await;
}

#[tokio::test]
async fn the_retry_of_a_job_waits_for_the_standby() {
    a_retry_waits_for_the_standby(job).await;
}

/// Books the settings that the body sees.
#[distributed_lock(key = "account", ttl = "30s", database = db, transaction = tx)]
async fn settings(db: &PgPool) -> Result<String, Error> {
    let settings = "INSERT INTO ledger (payment) SELECT concat_ws(' ', current_setting('synchronous_commit'), \
        current_setting('lock_timeout'), current_setting('idle_in_transaction_session_timeout')) RETURNING payment";
    Ok(sqlx::query_scalar(settings).fetch_one(tx).await?)
}

/// With sqlx 0.8.6, a cancelled `pool.begin()` leaves the first of these states.
#[tokio::test]
async fn a_commit_is_durable_whatever_state_its_connection_had() {
    let (mut postgres, _) = start().await;
    let states = [
        "BEGIN",
        "BEGIN; SET LOCAL synchronous_commit = off",
        "BEGIN ISOLATION LEVEL SERIALIZABLE READ ONLY; SELECT 1",
        "BEGIN; SELECT 1 / 0",
    ];
    for (booked, state) in (1..).zip(states) {
        let db = connect(&postgres.url(), 1).await;
        drop(sqlx::raw_sql(state).execute(&db).await);
        let seen = alone().scope(settings(&db)).await;
        assert_eq!(seen.expect(state), "on 0 0");
        postgres.crash();
        assert_eq!(rows(&postgres), booked.to_string(), "{state}");
    }
}

/// Another handler takes such a write for committed.
#[tokio::test]
async fn a_write_in_a_forgotten_transaction_is_kept() {
    let (postgres, _) = start().await;
    let db = connect(&postgres.url(), 1).await;
    let forgotten = sqlx::raw_sql("BEGIN; INSERT INTO ledger DEFAULT VALUES");
    forgotten.execute(&db).await.unwrap();
    let lock = alone().lock("k").ttl(TTL).transaction(&db);
    let failed = lock.run(|_, _| Box::pin(async { Err::<(), _>(()) })).await;
    assert_eq!((failed.unwrap(), &*rows(&postgres)), (Err(()), "1"));
}

#[tokio::test]
async fn the_body_has_the_settings_of_its_session_and_the_server_logs_no_warning() {
    let (postgres, _) = start().await;
    let db = connect(&postgres.url(), 1).await;
    let own = sqlx::raw_sql("SET synchronous_commit = remote_apply; SET lock_timeout = '7s'");
    own.execute(&db).await.unwrap();
    let seen = alone().scope(settings(&db)).await.unwrap();
    assert_eq!(seen, "remote_apply 7s 0");
    for _ in 0..2 {
        alone().scope(pay(db.clone())).await.unwrap();
    }
    assert!(!postgres.log().contains("WARNING"), "{}", postgres.log());
}

/// A future that is not polled looks like a frozen process to the database.
#[tokio::test]
async fn a_process_that_freezes_in_its_claim_blocks_the_key_for_one_ttl() {
    #[distributed_lock(key = "account", ttl = "2s", wait = "1m", database = db, transaction = tx)]
    async fn deposit(db: &PgPool) -> Result<i64, Error> {
        book(tx, "account", "").await
    }
    let (postgres, db) = start().await;
    postgres.query(
        "CREATE FUNCTION late() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0 AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END'",
);
    postgres.query(
        "CREATE TRIGGER late AFTER INSERT ON lock_claims_v1 FOR EACH ROW EXECUTE FUNCTION late()",
    );
    let mut gate = db.begin().await.unwrap();
    let close = sqlx::query("SELECT pg_advisory_xact_lock(1)");
    close.execute(&mut *gate).await.unwrap();
    let mut frozen = Box::pin(alone().scope(deposit(&db)));
    tokio::select! {
        ended = &mut frozen => panic!("{ended:?}"),
        () = until(&postgres, WAITING, "1") => gate.rollback().await.unwrap(),
    }
    assert_eq!(alone().scope(deposit(&db)).await.unwrap(), 0);
    assert_eq!(frozen.await.unwrap(), 1);
}

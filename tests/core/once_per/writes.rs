//! What a payment writes to PostgreSQL, and which writes of the previous payment it sees.

use super::*;
use lock_tests::{DEADLINE, Fleet, eventually, eventually_async};
use tokio::sync::oneshot;

#[distributed_lock(key = "account:{id}", once_per = "write:{id}", ignore = [time], remember = time, database = db, transaction = tx)]
async fn write(db: &PgPool, id: u8, time: Duration) -> Result<i64, Error> {
    let claimed =
        "SELECT expires_ms FROM lock_claims_v1 WHERE key = convert_to('write:' || $1, 'UTF8')";
    let claimed = sqlx::query_scalar(claimed).bind(id.to_string());
    Ok(claimed.fetch_one(tx).await?)
}

#[distributed_lock(idempotency_key = "fails:{id}", remember = "365d", request = (), ttl = "30s", database = db, transaction = _tx)]
async fn fails(db: PgPool, id: u8) -> Result<(), Error> {
    Err(sqlx::Error::RowNotFound.into())
}

#[tokio::test]
async fn only_a_claim_that_commits_with_its_record_has_the_final_expiry() {
    let (postgres, db) = start().await;
    let row = |key: &str, columns: &str| {
        postgres.query(&format!(
            "SELECT {columns} FROM lock_claims_v1 WHERE key = '{key}'"
        ))
    };
    let is_for_a_week =
        "expires_ms / 1000 - extract(epoch FROM now()) BETWEEN 167 * 3600 AND 169 * 3600";

    for (id, time) in [
        (1, 365 * 24 * HOUR),
        (2, Duration::from_secs(200 * 3600 - 1)),
    ] {
        let claimed = alone().scope(write(&db, id, time)).await.unwrap();
        let result = format!("write:{id}");
        assert_eq!(row(&result, "expires_ms"), claimed.to_string());
        assert_eq!(
            row(
                &result,
                "expires_ms - receipt_ends_ms BETWEEN 0 AND 3 * 3600000"
            ),
            "t"
        );
        let kept = format!(
            "{} - (receipt_ends_ms / 1000 - extract(epoch FROM now())) BETWEEN -1 AND 120",
            time.as_secs()
        );
        assert_eq!(row(&result, &kept), "t");
        assert_eq!(row(&format!("account:{id}"), is_for_a_week), "t");

        // A retry does not extend the row.
        alone()
            .scope(write(&db, id, 365 * 24 * HOUR))
            .await
            .unwrap();
        assert_eq!(row(&result, "expires_ms"), claimed.to_string());
    }

    alone().scope(write(&db, 3, HOUR)).await.unwrap();
    assert_eq!(row("write:3", is_for_a_week), "t");
    alone().scope(fails(db.clone(), 1)).await.unwrap_err();
    assert_eq!(row("fails:1", is_for_a_week), "t");
}

/// Posts an entry once `step` has ended. Returns how many earlier entries precede `now()` and `statement_timestamp()`.
macro_rules! posting {
    ($name:ident, $($redis:tt)*) => {
        #[distributed_lock(key = "ledger", once_per = "post:{id}", name = "post", ignore = [step], wait = "60s", database = db, transaction = tx, $($redis)*)]
        async fn $name(db: &PgPool, id: u8, step: BoxFuture<'_, ()>) -> Result<(i64, i64), Error> {
            step.await;
            let post = "WITH posted AS (INSERT INTO entries VALUES (clock_timestamp())) \
                SELECT count(*) FILTER (WHERE posted_at <= now()), count(*) FILTER (WHERE posted_at <= statement_timestamp()) FROM entries";
            Ok(sqlx::query_as(post).fetch_one(tx).await?)
        }
    };
}

posting!(with_redis,);
posting!(unused, redis = unused);
posting!(optional, redis = optional);

#[tokio::test]
async fn now_precedes_the_previous_payment_only_if_a_call_has_waited_for_its_row() {
    let (postgres, db) = start().await;
    postgres.query("CREATE TABLE entries (posted_at timestamptz)");

    macro_rules! second_sees {
        ($post:ident, $first:expr, $second:expr, $waits:expr) => {{
            postgres.query("TRUNCATE entries, lock_claims_v1");
            let (started, has_started) = oneshot::channel();
            let hold = async {
                started.send(()).unwrap();
                $waits.await;
            };
            let second = async {
                has_started.await.unwrap();
                $second.scope($post(&db, 2, Box::pin(async {}))).await
            };
            let (first, second) = tokio::join!($first.scope($post(&db, 1, Box::pin(hold))), second);
            first.unwrap();
            second.unwrap()
        }};
    }

    let at_row = || until(&postgres, WAITING, "1");
    // A waiting call begins a new transaction every 250 ms. If the first commit falls between two of those, `now()`
    // follows it, so the round is repeated.
    let has_missed_it = |(before_now, before_statement)| {
        assert_eq!(before_statement, 1);
        before_now == 0
    };
    let round = || async { has_missed_it(second_sees!(unused, alone(), alone(), at_row())) };
    eventually_async(DEADLINE * 3, "`unused` misses the entry", round).await;
    let down = LockManager::unavailable;
    let round = || async { has_missed_it(second_sees!(optional, down(), down(), at_row())) };
    eventually_async(DEADLINE * 3, "`optional` misses the entry", round).await;

    let fleet = Fleet::start(1);
    let (one, other) = (fleet.patient_manager().await, fleet.patient_manager().await);
    let is_listed = || fleet.nodes_with("{ledger}:lock-waits") == 1;
    let in_redis = eventually(DEADLINE, "the second replica waits", is_listed);
    assert_eq!(second_sees!(with_redis, one, other, in_redis), (1, 1));
}

//! `wait` limits a claim that waits for other transactions, and nothing else.

use super::*;

fn before_each_claim(postgres: &Postgres, statements: &str) {
    postgres.query(&format!(
        "CREATE OR REPLACE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN {statements} RETURN NEW; END$$"
    ));
    postgres.query(
        "DROP TRIGGER IF EXISTS delay ON lock_claims_v1; CREATE TRIGGER delay BEFORE INSERT ON lock_claims_v1 FOR EACH ROW WHEN (NEW.owner <> 'missing') EXECUTE FUNCTION delay()",
    );
}

/// A real waiter would eventually win the row by chance. This trigger simulates one that never does, behind holders that
/// each keep the row for 50 ms. `after_commit` is the effect of a holder's commit on the waiter.
fn simulate_changing_holders(postgres: &Postgres, after_commit: &str) {
    let time_out = "IF current_setting('lock_timeout')::interval < '50ms' THEN RAISE lock_not_available; END IF;";
    before_each_claim(
        postgres,
        &format!("LOOP {time_out} PERFORM pg_sleep(0.05); {after_commit} END LOOP;"),
    );
}

#[tokio::test]
async fn a_row_whose_holder_keeps_changing_is_busy() {
    let (postgres, db) = start().await;
    let hasty = connect(&(postgres.url() + "&options[statement_timeout]=300"), 1).await;
    for after_commit in ["", "RAISE serialization_failure;"] {
        simulate_changing_holders(&postgres, after_commit);
        for (db, wait) in [(&db, Duration::ZERO), (&db, SECOND), (&hasty, SECOND)] {
            let error = lock_error(deposit(account(&alone(), TTL).wait(wait), db).await);
            assert!(
                error.is_busy() && (wait..TTL).contains(&error.elapsed()),
                "{error}"
            );
        }
    }
}

#[tokio::test]
async fn a_fast_or_slow_claim_needs_no_wait_and_the_body_keeps_its_timeouts() {
    const TIMEOUTS: &str = "SELECT current_setting('statement_timeout') || ' ' || current_setting('lock_timeout') FROM pg_sleep(0.5)";
    let (postgres, default) = start().await;
    let custom = connect(&(postgres.url() + "&options[statement_timeout]=77s"), 1).await;
    for delay in ["", "PERFORM pg_sleep(1);"] {
        before_each_claim(&postgres, delay);
        for (db, expected) in [(&default, "0 0"), (&custom, "77s 0")] {
            let call = account(&alone(), TTL).transaction(db);
            let call = call.run(|tx, _| Box::pin(sqlx::query_scalar(TIMEOUTS).fetch_one(tx)));
            let timeouts: String = call.await.unwrap().unwrap();
            assert_eq!(timeouts, expected);
        }
    }
}

//! `database` and `transaction`: the database has the last word, even if the lock excludes nothing.

mod advice;
mod client_check;
mod durability;
mod early_end;
mod exposure;
mod failed_commit;
pub(crate) mod faulty;
mod optional;
mod outage;
mod records;
mod rule;
mod runtime_end;
mod scripted;
mod support;
mod sweep;
mod table;
mod ticks;
mod unusable;
mod without_tokio;

pub(crate) use support::*;

/// Fails each write to `lock_claims_v1` that meets the condition, as if its row stayed locked.
fn find_rows_locked(postgres: &Postgres, condition: &str) {
    postgres.query(&format!(
        "CREATE FUNCTION locked() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE lock_not_available; END';
         CREATE TRIGGER locked BEFORE INSERT ON lock_claims_v1 FOR EACH ROW WHEN ({condition}) EXECUTE FUNCTION locked()"
    ));
}

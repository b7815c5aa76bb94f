//! The payroll of `docs/recipes/job-patterns.md`. Each call has its own manager, as if Redis had lost its data.

use crate::transactions::{LockManager, Postgres, WAITING, hold_commits, start, until};
use std::time::Duration;

include!("fortnight.rs");

const PAGE: &str = include_str!("../../../../docs/recipes/job-patterns.md");
const CHANGELOG: &str = include_str!("../../../../CHANGELOG.md");

async fn prepare_payslips(tx: &mut PgConnection, week: i32) -> anyhow::Result<()> {
    let insert = query("INSERT INTO ledger (payment) VALUES (date 'epoch' + $1)");
    insert.bind(week).execute(tx).await?;
    Ok(())
}

/// Returns the first block of SQL after `text`.
fn sql_after<'a>(page: &'a str, text: &str) -> &'a str {
    let (_, rest) = page.split_once(text).unwrap();
    let (_, rest) = rest.split_once("```sql\n").unwrap();
    rest.split_once("```").unwrap().0
}

async fn with_table() -> (Postgres, PgPool) {
    let (postgres, db) = start().await;
    postgres.query(sql_after(PAGE, "every second week"));
    (postgres, db)
}

/// Calls the job at noon, that many days after Monday, 30 December 2024.
async fn call(db: &PgPool, day: u64) -> anyhow::Result<()> {
    let noon = UNIX_EPOCH + Duration::from_hours((20_087 + day) * 24 + 12);
    let locks = LockManager::in_memory_at(noon);
    locks.scope(payroll(db.clone())).await
}

fn paid(postgres: &Postgres) -> String {
    postgres.query("SELECT string_agg(payment, ' ' ORDER BY payment) FROM ledger")
}

/// Without its records, the job is as new as after a change of its key.
#[tokio::test]
async fn it_pays_every_second_week_once_although_all_records_are_lost() {
    let (postgres, db) = with_table().await;
    for day in 2..32 {
        call(&db, day).await.unwrap();
        query("DELETE FROM lock_claims_v1")
            .execute(&db)
            .await
            .unwrap();
    }
    assert_eq!(paid(&postgres), "2024-12-30 2025-01-13 2025-01-27");
}

#[tokio::test]
async fn it_pays_late_and_once_after_a_crash_of_the_database_and_an_outage() {
    let (mut postgres, db) = with_table().await;
    let gate = hold_commits(&postgres, &db).await;
    let (interrupted, ()) = tokio::join!(call(&db, 2), async {
        until(&postgres, WAITING, "1").await;
        postgres.crash();
    });
    interrupted.unwrap_err();
    drop(gate);

    postgres.start_again();
    assert_eq!(paid(&postgres), "");
    let (one, other) = tokio::join!(call(&db, 7), call(&db, 7));
    one.or(other).unwrap();
    assert_eq!(paid(&postgres), "2024-12-30");
}

#[tokio::test]
async fn the_upgrade_step_skips_the_week_that_is_already_paid() {
    let (postgres, db) = start().await;
    assert!(CHANGELOG.contains("job-patterns.md#record-the-weeks-that-are-paid"));
    postgres.query(sql_after(PAGE, "every second week"));
    postgres.query(sql_after(PAGE, "# Record the weeks that are paid"));
    for day in [3, 17] {
        call(&db, day).await.unwrap();
    }
    assert_eq!(paid(&postgres), "2025-01-13");
}

/// The statement must insert the rows that the job would have inserted for the due dates 18 December and 1 January.
#[tokio::test]
async fn the_statement_for_paid_weeks_works_for_any_first_week() {
    let (postgres, _) = with_table().await;
    let statement = sql_after(PAGE, "# Record the weeks that are paid");
    for first_week in FIRST_WEEK - 20..FIRST_WEEK + 20 {
        postgres.query("DELETE FROM payrolls");
        let statement = statement.replace("20087", &first_week.to_string());
        postgres.query(&format!("{statement} {statement}"));

        let week = |day: i32| first_week + 7 * (day - first_week).div_euclid(7);
        let rows = postgres.query("SELECT week - date 'epoch' FROM payrolls ORDER BY week");
        assert_eq!(rows, format!("{}\n{}", week(20_075), week(20_089)));
    }
}

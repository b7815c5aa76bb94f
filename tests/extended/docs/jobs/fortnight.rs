use std::time::UNIX_EPOCH;

use lock_runtime::distributed_lock;
use sqlx::{PgConnection, PgPool, query};

/// The start of a week with a run, in days after 1 January 1970: Monday, 30 December 2024.
const FIRST_WEEK: i32 = 20_087;
const SECONDS_PER_DAY: u64 = 24 * 3600;

#[distributed_lock(
    key = "cron:payroll",
    cron = "0 3 * * WED",
    catch_up = "6d", // run late rather than skip a payroll
    max_hold = "30m",
    lease = lease,
    database = db,
    transaction = tx,
)]
async fn payroll(db: PgPool) -> anyhow::Result<()> {
    let due = lease.due().expect("a cron job has a due time");
    let day = i32::try_from(due.duration_since(UNIX_EPOCH)?.as_secs() / SECONDS_PER_DAY)?;
    let weeks = (day - FIRST_WEEK).div_euclid(7);
    if weeks % 2 != 0 {
        return Ok(());
    }

    let week = FIRST_WEEK + 7 * weeks;
    let insert = query("INSERT INTO payrolls VALUES (date 'epoch' + $1) ON CONFLICT DO NOTHING")
        .bind(week)
        .execute(&mut *tx)
        .await?;
    if insert.rows_affected() == 0 {
        return Ok(()); // this week is already paid
    }

    prepare_payslips(tx, week).await
}

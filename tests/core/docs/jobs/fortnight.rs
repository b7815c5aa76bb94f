use std::time::{Duration, UNIX_EPOCH};

use lock_runtime::distributed_lock;

/// The start of a week with a run: Monday, 30 December 2024.
/// That is 20,087 days after 1 January 1970.
const FIRST_WEEK: Duration = Duration::from_hours(20_087 * 24);
const SECONDS_PER_WEEK: u64 = 7 * 24 * 3600;

#[distributed_lock(
    key = "cron:payroll",
    cron = "0 3 * * WED",
    catch_up = "6d", // run late rather than skip a payroll
    max_hold = "30m",
    lease = lease,
)]
async fn payroll() -> anyhow::Result<()> {
    let due = lease.due().expect("a cron job has a due time");
    let week = due.duration_since(UNIX_EPOCH + FIRST_WEEK)?.as_secs() / SECONDS_PER_WEEK;

    if week.is_multiple_of(2) {
        prepare_payslips().await?;
    }
    Ok(())
}

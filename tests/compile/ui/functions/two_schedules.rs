//! Two attributes with `cron`, whose body would run only when both are due.
use lock_runtime::{distributed_lock, distributed_lock as renamed};

#[distributed_lock(key = "weekdays", cron = "0 7 * * MON-FRI", max_hold = "1h")]
#[distributed_lock(key = "weekends", cron = "0 9 * * SAT,SUN", max_hold = "1h")]
async fn adjacent() {}

#[renamed(key = "morning", cron = "0 7 * * *", max_hold = "1h")]
#[renamed(key = "ledger", on_busy = skip)]
#[renamed(key = "evening", cron = "0 19 * * *", max_hold = "1h")]
async fn around_a_lock() {}

#[distributed_lock(key = "summer", cron = "0 7 * 4-9 *", max_hold = "1h")]
#[tracing::instrument]
#[distributed_lock(key = "winter", cron = "0 9 * 10-3 *", max_hold = "1h")]
async fn around_another_macro() {}

#[distributed_lock(key = "ledger:{cron}", on_busy = skip)]
#[tracing::instrument]
#[distributed_lock(key = "outer", cron = cron, max_hold = "1h")]
async fn accepted(cron: &str) {
    #[distributed_lock(key = "inner", cron = "@daily", max_hold = "1h")]
    async fn inner() {}

    inner().await;
}

fn main() {}

//! A wrong schedule is found when compiling.
use lock_runtime::distributed_lock;

#[distributed_lock(key = "report", ttl = "30s", cron = "0 25 * * *", max_hold = "30d")]
async fn no_hour() {}

#[distributed_lock(key = "report", ttl = "30s", cron = "0 0 30 2 *", max_hold = "30d")]
async fn never_due() {}

#[distributed_lock(key = "report", ttl = "30s", cron = "0 0 3 * * * 2030", max_hold = "30d")]
async fn year() {}

#[distributed_lock(key = "report", ttl = "30s", cron = "30 14 25 11 * 2025", max_hold = "30d")]
async fn year_after_five_fields() {}

#[distributed_lock(key = "report", ttl = "30s", cron = "5m", max_hold = "30d")]
async fn period() {}

#[distributed_lock(key = "report", ttl = "30s", cron = 3, max_hold = "30d")]
async fn number() {}

#[distributed_lock(key = "report", ttl = "30s", every = "0 3 * * *", max_hold = "30d")]
async fn expression() {}

#[distributed_lock(key = "report", ttl = "30s", cron = "@daily", zone = "Berlin", max_hold = "30d")]
async fn no_zone() {}

#[distributed_lock(key = "report", ttl = "30s", cron = "@daily", catch_up = "0s", max_hold = "30d")]
async fn no_time() {}

#[distributed_lock(key = "report", ttl = "30s", cron = "@daily", every = "1h", max_hold = "30d")]
async fn two_schedules() {}

#[distributed_lock(key = "report", ttl = "30s", every = "1h", zone = "UTC", max_hold = "30d")]
async fn unused_zone() {}

#[distributed_lock(key = "report", ttl = "30s", cron = "@every 5m", max_hold = "30d")]
async fn period_of_robfig() {}

#[distributed_lock(key = "report", ttl = "30s", cron = "0 0 12 ? * 2-6 *", max_hold = "30d")]
async fn weekdays_of_quartz() {}

#[distributed_lock(key = "report", ttl = "30s", cron = "CRON_TZ=Tokyo 0 12 * * *", max_hold = "30d")]
async fn no_zone_in_the_expression() {}

#[distributed_lock(key = "report", ttl = "30s", cron = "CRON_TZ=Asia/Tokyo 0 4/10 22-2 ? * FRI-MON *", max_hold = "30d")]
async fn accepted() {}

#[distributed_lock(key = "report", cron = "* 3 * * *", max_hold = "30d")]
async fn every_minute() {}

#[distributed_lock(key = "report", cron = "* 0 3 * * *", max_hold = "30d")]
async fn every_second() {}

#[distributed_lock(key = "report", cron = "0 0 9 1-7 * MON", max_hold = "30d")]
async fn first_monday_of_spring() {}

#[distributed_lock(key = "report", cron = "0 0 9 1-7 * MON#2", max_hold = "30d")]
async fn days_that_never_both_match() {}

#[distributed_lock(key = "report", every = "* 3 * * *", max_hold = "30d")]
async fn rejected_expression_as_period() {}

fn main() {}

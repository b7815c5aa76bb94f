use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};
use std::time::{Duration, UNIX_EPOCH};

use lock_runtime::{LockManager, distributed_lock};

/// 1 January 2030 is 21,915 days after 1 January 1970.
const YEAR_2030: Duration = Duration::from_hours(21_915 * 24);

#[derive(Default)]
struct Billing(AtomicU32);

impl Billing {
    #[distributed_lock(
        key = "cron:reminders",
        ttl = "30s",
        cron = "0 3 * * MON-FRI",
        max_hold = "30m"
    )]
    async fn remind(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[tokio::test]
async fn reminds_at_three() {
    let billing = Billing::default();
    let due = UNIX_EPOCH + YEAR_2030 + Duration::from_hours(3);
    LockManager::in_memory_at(due).scope(billing.remind()).await;
    assert_eq!(billing.0.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn january_has_23_reminders() {
    let billing = Arc::new(Billing::default());
    let locks = LockManager::in_memory_at(UNIX_EPOCH + YEAR_2030);
    tokio::spawn(locks.repeat_with(billing.clone(), Billing::remind));
    tokio::time::sleep(Duration::from_hours(31 * 24)).await;
    assert_eq!(billing.0.load(Ordering::Relaxed), 23);
}

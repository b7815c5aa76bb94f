use lock_runtime::{Cron, LockError, LockManager, distributed_lock};
use tokio::sync::watch;

#[distributed_lock(key = "cron:digests", cron = &schedule, max_hold = "30m", on_cancel = finish)]
async fn send_digests(schedule: Cron) -> Result<(), LockError> {
    send_all_digests().await;
    Ok(())
}

async fn follow_schedule(locks: LockManager, mut setting: watch::Receiver<Cron>) {
    loop {
        let schedule = setting.borrow_and_update().clone();
        let task = tokio::spawn(locks.repeat(move || send_digests(schedule.clone())));
        if setting.changed().await.is_err() {
            return; // the sender is gone, so the last schedule stays
        }
        task.abort(); // a running job continues, because of `on_cancel = finish`
    }
}

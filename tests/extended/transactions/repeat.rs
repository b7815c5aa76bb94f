//! One `repeat` has jobs with and without a database, and that database is down.

use super::*;
use lock_runtime::distributed_lock;
use lock_runtime::transaction::{Database, DatabaseError};
use lock_tests::logs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::UNIX_EPOCH;
use tokio::time::sleep;

/// Each attempt to connect fails after this time, and is counted.
struct Down(Duration, AtomicU32);

impl Database for Down {
    type Session = <PgPool as Database>::Session;

    async fn connect(&self) -> Result<Self::Session, DatabaseError> {
        self.1.fetch_add(1, SeqCst);
        sleep(self.0).await;
        Err(DatabaseError::new(None, "it is down"))
    }
}

#[distributed_lock(key = "fees:{id}", cron = "* * * * *", database = db, transaction = _tx, max_hold = "30d")]
async fn fees(db: &Down, id: u32) -> Result<(), Error> {
    Ok(())
}

#[distributed_lock(key = "mails", cron = "* * * * *", max_hold = "30d")]
async fn mails(sent: &AtomicU32) -> Result<(), Error> {
    sent.fetch_add(1, SeqCst);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_job_runs_at_each_due_time_behind_jobs_whose_database_is_down() {
    logs::capture();
    for (jobs, seconds_to_fail) in [(1, 0), (2, 0), (2, 11), (5, 0), (0, 0)] {
        let locks = LockManager::in_memory_at(UNIX_EPOCH + 500_000 * HOUR);
        let db = Down(Duration::from_secs(seconds_to_fail), 0.into());
        let state = Arc::new((db, AtomicU32::new(0)));
        let shared = Arc::clone(&state);
        let repeat = tokio::spawn(locks.repeat(move || {
            let shared = Arc::clone(&shared);
            async move {
                for id in 0..jobs {
                    fees(&shared.0, id).await?;
                }
                mails(&shared.1).await
            }
        }));
        sleep(Duration::from_secs(239)).await;
        repeat.abort();
        let (tries, sent) = (state.0.1.load(SeqCst), state.1.load(SeqCst));
        assert_eq!(
            sent, 4,
            "behind {jobs} jobs that fail after {seconds_to_fail} s"
        );
        // Each job keeps trying, with pauses that grow.
        assert!(
            (4 * jobs..=400 * jobs).contains(&tries),
            "{jobs} jobs: {tries}"
        );
    }
    assert!(
        !logs::captured().contains("job failed"),
        "an outage uses no attempt"
    );
}

#[tokio::test(start_paused = true)]
async fn a_job_whose_key_changes_still_pauses() {
    let db = Arc::new(Down(Duration::from_millis(1), 0.into()));
    let shared = Arc::clone(&db);
    let locks = LockManager::in_memory_at(UNIX_EPOCH + 500_000 * HOUR);
    tokio::spawn(locks.repeat(move || {
        let db = Arc::clone(&shared);
        async move { fees(&db, db.1.load(SeqCst)).await }
    }));
    sleep(Duration::from_secs(2)).await;
    let tries = db.1.load(SeqCst);
    assert!((2..=50).contains(&tries), "{tries}");
}

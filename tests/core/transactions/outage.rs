//! The database of a job is briefly down or slow.

use super::*;
use lock_runtime::transaction::{Database, DatabaseError};
use lock_runtime::{LockRequest, Once};
use lock_tests::logs;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);

/// Each connection times out after 25 seconds.
struct ExhaustedPool;

impl Database for ExhaustedPool {
    type Session = <PgPool as Database>::Session;

    async fn connect(&self) -> Result<Self::Session, DatabaseError> {
        sleep(25 * SECOND).await;
        Err(DatabaseError::new(None, "pool timed out"))
    }
}

async fn write(job: LockRequest<Once>) -> Result<(), LockError> {
    match job
        .transaction(ExhaustedPool)
        .run(|_, _| Box::pin(async { Ok(()) }))
        .await
    {
        Err(LockError::NotDue { .. }) => Ok(()),
        result => result?,
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_job_waits_for_a_short_outage_but_not_for_a_long_one() {
    let cron: fn(LockRequest) -> LockRequest<Once> = |lock| lock.cron("0 0 * * *");
    // The second night gets a new grace period.
    for (schedule, minutes_late, nights) in
        [(cron, 0, 2), (cron, 30, 1), (|lock| lock.every(HOUR), 0, 1)]
    {
        let locks =
            LockManager::in_memory_at(UNIX_EPOCH + 480_000 * HOUR + minutes_late * HOUR / 60);
        let jobs = ["write", "send"].map(|key| schedule(locks.lock(key)));
        let runs = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&runs);
        let repeat = tokio::spawn(locks.repeat(move || {
            let ([first, second], counter) = (jobs.clone(), Arc::clone(&counter));
            async move {
                write(first).await?;
                drop(
                    second
                        .run(async |_| Some(counter.fetch_add(1, SeqCst)))
                        .await,
                );
                Ok::<_, LockError>(())
            }
        }));
        for night in 0..nights {
            sleep(night * (24 * 3600 - 300) * SECOND + 100 * SECOND).await;
            assert_eq!(runs.load(SeqCst), night, "it overtook the first job");
            sleep(200 * SECOND).await;
            assert_eq!(runs.load(SeqCst), night + 1, "it is starved");
        }
        repeat.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_at_startup_does_not_announce_the_next_night() {
    logs::capture();
    let locks = LockManager::in_memory_at(UNIX_EPOCH + 480_000 * HOUR);
    let job = locks.lock("k").cron("0 0 * * *");
    tokio::spawn(locks.repeat(move || write(job.clone())));
    sleep(60 * SECOND).await;
    let log = logs::captured();
    assert!(
        log.contains("pool timed out") && !log.contains("job scheduled"),
        "{log}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_job_that_waits_for_its_database_is_not_reported_as_hanging() {
    logs::capture();
    let node = lock_runtime::memory();
    for _ in 0..2 {
        let locks = LockManager::builder()
            .prefix("")
            .node(node.clone())
            .build()
            .unwrap();
        let job = locks.lock("slow").ttl(TTL).every(5 * SECOND);
        tokio::spawn(locks.repeat(move || write(job.clone())));
    }
    sleep(120 * SECOND).await;
    let log = logs::captured();
    assert!(
        log.contains("pool timed out") && !log.contains("max_hold") && !log.contains("job started"),
        "{log}"
    );
}

/// Refuses each connection at once, and records when that happened.
#[derive(Clone, Default)]
struct Refusing(Arc<Mutex<Vec<Instant>>>);

impl Database for Refusing {
    type Session = <PgPool as Database>::Session;

    async fn connect(&self) -> Result<Self::Session, DatabaseError> {
        self.0.lock().unwrap().push(Instant::now());
        Err(DatabaseError::new(None, "connection refused"))
    }
}

/// The backoff is random, so one outage could stay within the limit by chance.
#[tokio::test(start_paused = true)]
async fn a_job_tries_its_database_in_each_quarter_of_a_short_catch_up() {
    let catch_up = 8 * SECOND;
    for _outage in 0..30 {
        let locks = LockManager::in_memory_at(UNIX_EPOCH + 480_000 * HOUR);
        let db = Refusing::default();
        let (attempts, closes) = (db.0.clone(), Instant::now() + catch_up);
        let job = locks.lock("job").cron("0 0 * * *").catch_up(catch_up);
        let repeat = tokio::spawn(locks.repeat(move || {
            let job = job.clone().transaction(db.clone());
            job.run(|_, _| Box::pin(async { Ok::<_, ()>(()) }))
        }));
        sleep(catch_up).await;
        repeat.abort();

        let times = [attempts.lock().unwrap().clone(), vec![closes]].concat();
        for gap in times.windows(2).map(|pair| pair[1] - pair[0]) {
            assert!(gap <= catch_up / 4 + SECOND / 10, "{gap:?}");
        }
    }
}

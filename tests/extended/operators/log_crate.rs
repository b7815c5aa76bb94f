//! A process has a logger of the crate `log`, and no subscriber of `tracing`.

use lock_runtime::{LockError, LockManager, distributed_lock, memory};
use lock_tests::{DEADLINE, Fleet, eventually};
use log::{Level, LevelFilter, Log, Metadata, Record};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

struct Logger(fn(&Record<'_>));

impl Log for Logger {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &Record<'_>) {
        self.0(record);
    }

    fn flush(&self) {}
}

#[distributed_lock(key = "pay:{id}", remember = "1h", request = (), name = "pay")]
async fn pay(id: u8) -> Result<u8, LockError> {
    Ok(id)
}

#[tokio::test]
async fn a_success_logs_nothing_and_errors_still_arrive_after_a_call_in_a_task() {
    static LINES: Mutex<Vec<(Level, String)>> = Mutex::new(Vec::new());
    static LOGGER: Logger = Logger(|record| {
        let line = (record.level(), record.args().to_string());
        LINES.lock().unwrap().push(line);
    });
    lock_tests::require_own_process();
    log::set_logger(&LOGGER).unwrap();
    log::set_max_level(LevelFilter::Info);
    // The default `ttl` is longer than this, and causes no warning.
    let builder = LockManager::builder().node(memory());
    let locks = builder.max_ttl(Duration::from_secs(20)).build().unwrap();
    assert_eq!(LINES.lock().unwrap().drain(..).count(), 1, "the start");
    assert_eq!(locks.scope(pay(1)).await.unwrap(), 1);
    assert_eq!(*LINES.lock().unwrap(), []);

    LockManager::unavailable().scope(pay(2)).await.unwrap_err();
    let lines = LINES.lock().unwrap().clone();
    let is_outage = |it: &(_, String)| it.0 == Level::Error && it.1.contains("lock not acquired");
    assert!(lines.iter().any(is_outage), "{lines:?}");
}

#[tokio::test]
async fn a_blocked_logger_stops_no_renewal() {
    const TTL: Duration = Duration::from_secs(6);
    static IS_BLOCKED: AtomicBool = AtomicBool::new(false);
    static LOGGER: Logger = Logger(|_| {
        let thread = std::thread::current();
        while thread.name().is_some_and(|name| name.starts_with("lock-")) {
            IS_BLOCKED.store(true, SeqCst);
            std::thread::park();
        }
    });
    lock_tests::require_own_process();
    log::set_logger(&LOGGER).unwrap();
    log::set_max_level(LevelFilter::Trace);
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let lease = locks.lock("k").ttl(TTL).acquire().await.unwrap();
    fleet.servers()[0].kill();
    eventually(DEADLINE, "the logger blocks", || IS_BLOCKED.load(SeqCst)).await;
    // Only renewals keep the lock for so long.
    tokio::time::sleep(TTL * 3 / 2).await;
    assert!(!lease.is_lost());
}

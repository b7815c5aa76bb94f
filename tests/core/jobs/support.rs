//! Pods that share nodes in memory and a wall clock, and work that records its runs. Time is paused.

use lock_runtime::{LockManager, NodeSpec, memory};
use std::cell::{Cell, RefCell};
use std::time::{Duration, SystemTime};
use tokio::time::{Instant, sleep};

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const MINUTE: Duration = Duration::from_mins(1);
pub(crate) const HOUR: Duration = Duration::from_hours(1);
pub(crate) const DAY: Duration = Duration::from_hours(24);

thread_local! {
    static NODE: NodeSpec = memory();
    static CLOCK: Cell<(SystemTime, Instant)> = Cell::new((time("01 00:00"), Instant::now()));
    static BEGUN: RefCell<Vec<String>> = RefCell::default();
    pub(crate) static SUCCESSES: Cell<u32> = const { Cell::new(0) };
    pub(crate) static TAKES: Cell<Duration> = const { Cell::new(SECOND) };
    /// So many of the next runs panic.
    pub(crate) static PANICS: Cell<u32> = const { Cell::new(0) };
}

/// A day of January 2025 and a time in UTC, such as `02 03:00`.
pub(crate) fn time(text: &str) -> SystemTime {
    humantime::parse_rfc3339_weak(&format!("2025-01-{text}:00")).expect("a time")
}

fn now() -> SystemTime {
    let (wall, at) = CLOCK.get();
    wall + at.elapsed()
}

pub(crate) fn set_clock(to: SystemTime) {
    CLOCK.set((to, Instant::now()));
}

pub(crate) async fn until(text: &str) {
    sleep(time(text).duration_since(now()).expect("a later time")).await;
}

pub(crate) fn pod() -> LockManager {
    LockManager::builder()
        .prefix("")
        .node(NODE.with(Clone::clone))
        .wall_clock(now)
        .build()
        .expect("valid")
}

pub(crate) fn start<T>(main: impl Fn(&LockManager) -> T) -> [LockManager; 2] {
    [(); 2].map(|()| {
        let locks = pod();
        main(&locks);
        locks
    })
}

pub(crate) async fn stop([one, other]: [LockManager; 2]) {
    tokio::join!(one.shutdown(SECOND * 25), other.shutdown(SECOND * 25));
}

pub(crate) async fn work() {
    let began = humantime::format_rfc3339(now()).to_string()[8..16].replace('T', " ");
    BEGUN.with_borrow_mut(|begun| begun.push(began));
    if PANICS.replace(PANICS.get().saturating_sub(1)) > 0 {
        std::panic::resume_unwind(Box::new("by the test"));
    }
    sleep(TAKES.get()).await;
    SUCCESSES.set(SUCCESSES.get() + 1);
}

/// When runs have begun, since the last call of this function.
pub(crate) fn begun() -> Vec<String> {
    BEGUN.take()
}

/// The lines of the log that contain this text.
pub(crate) fn logged(text: &str) -> Vec<String> {
    lock_tests::logs::captured()
        .lines()
        .filter(|line| line.contains(text))
        .map(String::from)
        .collect()
}

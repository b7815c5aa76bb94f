//! Collapses repeated failures of the same kind into one log line, so that an outage cannot flood the log.
//!
//! A function's first failure is logged immediately. Further failures are only counted for a while, and the next line
//! reports how many were suppressed.

use crate::util::mutex::Locked;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The minimum interval between repeats of a log line about calls or outages.
pub(crate) const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of distinct lines that a throttle tracks. Function names come from source code, so there are
/// normally few.
const MAX_LINES: usize = 1024;

/// Throttles log lines about problems with calls, such as failures, long waits and lost locks, across all managers in
/// this process.
pub(crate) static CALL_LINES: LogThrottle = LogThrottle::new(REPEAT_INTERVAL);

/// Throttles log lines about calls that reached too few nodes. A function's outage ends when it acquires a lock again.
pub(crate) static OUTAGE_LINES: LogThrottle = LogThrottle::new(REPEAT_INTERVAL);

/// Throttles log lines about stuck jobs. The interval is longer, because a job can stay stuck for days.
pub(crate) static STUCK_LINES: LogThrottle = LogThrottle::new(Duration::from_mins(1));

/// Throttles log lines about questionable settings, so that each is logged only once per function.
pub(crate) static SETTING_LINES: LogThrottle = LogThrottle::new(Duration::MAX);

/// Whether one of a manager's tasks is about to log the number of suppressed lines.
#[derive(Debug, Default)]
pub(crate) struct LogTimer(AtomicBool);

impl LogTimer {
    /// Returns `false` if it is already running.
    pub(crate) fn start(&self) -> bool {
        !self.0.swap(true, Ordering::AcqRel)
    }

    pub(crate) fn end(&self) {
        self.0.store(false, Ordering::Release);
    }
}

#[derive(Debug)]
pub(crate) struct LogThrottle {
    /// The minimum interval between repeats of a line.
    interval: Duration,
    /// The state of each line, keyed by function name and event.
    lines: Mutex<BTreeMap<(&'static str, &'static str), Line>>,
    /// Whether `lines` has any entries. This lets successful calls skip the mutex.
    has_lines: AtomicBool,
}

#[derive(Debug)]
struct Line {
    logged: Instant,
    suppressed: u64,
    /// Whether a recovery has been logged since this line.
    has_recovered: bool,
}

impl LogThrottle {
    pub(super) const fn new(interval: Duration) -> Self {
        Self {
            interval,
            lines: Mutex::new(BTreeMap::new()),
            has_lines: AtomicBool::new(false),
        }
    }

    /// Records an event. If it should be logged, returns how many were suppressed since the last line. Returns `None`
    /// if this one is suppressed too.
    #[must_use]
    pub(crate) fn may_log(&self, name: &'static str, event: &'static str) -> Option<u64> {
        self.may_log_at(Instant::now(), name, event)
    }

    fn may_log_at(&self, now: Instant, name: &'static str, event: &'static str) -> Option<u64> {
        let mut lines = self.lines.locked();
        if lines.len() >= MAX_LINES {
            lines.clear();
        }
        self.has_lines.store(true, Ordering::Relaxed);
        let first = Line {
            logged: now,
            suppressed: 0,
            has_recovered: false,
        };
        match lines.get_mut(&(name, event)) {
            Some(line) if now.saturating_duration_since(line.logged) < self.interval => {
                line.suppressed += 1;
                None
            }
            Some(line) => Some(std::mem::replace(line, first).suppressed),
            None => {
                lines.insert((name, event), first);
                Some(0)
            }
        }
    }

    /// Returns each function and event that has suppressed lines, with their number, and resets that number.
    pub(super) fn take_suppressed(&self) -> Vec<(&'static str, &'static str, u64)> {
        let mut lines = self.lines.locked();
        let lines = lines.iter_mut().filter(|(_, line)| line.suppressed > 0);
        lines
            .map(|(&(name, event), line)| (name, event, std::mem::take(&mut line.suppressed)))
            .collect()
    }

    /// Records a successful call. If the recovery should be logged, returns how many of the function's failures were
    /// suppressed.
    ///
    /// The first success after a logged failure is always logged. If calls then fail again, the next recovery is logged
    /// only after the throttle's interval.
    #[must_use]
    pub(crate) fn succeeded(&self, name: &'static str) -> Option<u64> {
        if !self.has_lines.load(Ordering::Relaxed) {
            return None;
        }
        self.succeeded_at(Instant::now(), name)
    }

    fn succeeded_at(&self, now: Instant, name: &'static str) -> Option<u64> {
        let mut lines = self.lines.locked();
        let mut suppressed = None;
        lines.retain(|(function, _), line| {
            if *function != name {
                return true;
            }
            let has_expired = now.saturating_duration_since(line.logged) >= self.interval;
            if !line.has_recovered || has_expired && line.suppressed > 0 {
                line.has_recovered = true;
                *suppressed.get_or_insert(0) += std::mem::take(&mut line.suppressed);
            }
            !has_expired
        });
        self.has_lines.store(!lines.is_empty(), Ordering::Relaxed);
        suppressed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_is_one_line_for_each_function_and_time_span() {
        let throttle = LogThrottle::new(REPEAT_INTERVAL);
        let start = Instant::now();
        let failed = |after, name| throttle.may_log_at(start + after, name, "no quorum");
        assert_eq!(failed(Duration::ZERO, "pay"), Some(0));
        for millis in 1..200 {
            assert_eq!(failed(Duration::from_millis(millis), "pay"), None);
        }
        assert_eq!(failed(Duration::from_secs(1), "ship"), Some(0));
        assert_eq!(failed(REPEAT_INTERVAL, "pay"), Some(199));
        assert_eq!(failed(REPEAT_INTERVAL, "pay"), None);
    }

    #[test]
    fn the_end_of_an_outage_is_reported_once() {
        let throttle = LogThrottle::new(REPEAT_INTERVAL);
        let start = Instant::now();
        assert_eq!(throttle.succeeded("pay"), None);
        for _ in 0..3 {
            let _ = throttle.may_log_at(start, "pay", "no quorum");
        }
        let _ = throttle.may_log_at(start, "ship", "no quorum");
        assert_eq!(throttle.succeeded_at(start, "pay"), Some(2));
        assert_eq!(throttle.succeeded_at(start, "pay"), None);
        assert_eq!(throttle.succeeded_at(start + REPEAT_INTERVAL, "pay"), None);
        assert_eq!(
            throttle.succeeded_at(start + REPEAT_INTERVAL, "ship"),
            Some(0)
        );
        assert!(!throttle.has_lines.load(Ordering::Relaxed));
    }

    #[test]
    fn calls_that_fail_and_succeed_in_turn_do_not_fill_the_log() {
        let throttle = LogThrottle::new(REPEAT_INTERVAL);
        let start = Instant::now();
        for round in 0..100 {
            let line = (round == 0).then_some(0);
            assert_eq!(throttle.may_log_at(start, "pay", "no quorum"), line);
            assert_eq!(throttle.succeeded_at(start, "pay"), line);
        }
        assert_eq!(
            throttle.succeeded_at(start + REPEAT_INTERVAL, "pay"),
            Some(99)
        );
    }

    #[test]
    fn it_remembers_a_bounded_number_of_names() {
        let throttle = LogThrottle::new(REPEAT_INTERVAL);
        for number in 0..2 * MAX_LINES {
            let name: &'static str = Box::leak(number.to_string().into_boxed_str());
            let _ = throttle.may_log(name, "no quorum");
        }
        let lines = throttle.lines.lock().expect("no panic");
        assert!(lines.len() <= MAX_LINES);
    }
}

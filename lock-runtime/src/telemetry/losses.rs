//! Counts the loss of a call's locks once, although each key's renewals and its release can all detect it.

use std::sync::atomic::{AtomicBool, Ordering};

use super::log_or_print;
use super::targets;
use super::{CALL_LINES, CallMetrics, Counters, Loss, report};

#[cfg(test)]
thread_local! {
    /// How many calls have reported a vanished lock on this thread, which runs one simulated world at a time.
    pub(crate) static VANISHED: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// What has been reported about one call.
#[derive(Debug)]
pub(crate) struct CallLosses {
    name: &'static str,
    pub(crate) metrics: CallMetrics,
    is_in_stats: AtomicBool,
    is_taken: AtomicBool,
    has_vanished: AtomicBool,
}

impl CallLosses {
    pub(crate) fn new(name: &'static str, metrics: &CallMetrics) -> Self {
        Self {
            name,
            metrics: metrics.clone(),
            is_in_stats: AtomicBool::new(false),
            is_taken: AtomicBool::new(false),
            has_vanished: AtomicBool::new(false),
        }
    }

    pub(crate) fn count_in_stats(&self, counters: &Counters) {
        if is_first(&self.is_in_stats) {
            counters.lost.add();
        }
    }

    pub(crate) fn count_in_metrics(&self, loss: Loss) {
        if loss != Loss::Taken || is_first(&self.is_taken) {
            self.metrics.lost(loss);
        }
    }

    /// Reports a lock that a majority of the nodes did not have while its lease was valid. `lockctl` selects the log line
    /// by this module's path.
    pub(crate) fn report_vanished(&self, counters: &Counters) {
        if !is_first(&self.has_vanished) {
            return;
        }
        #[cfg(test)]
        VANISHED.set(VANISHED.get() + 1);
        let name = self.name;
        if let Some(left_out) = CALL_LINES.may_log(name, "vanished") {
            report(move || {
                log_or_print!(
                    error,
                    target: targets::VANISHED,
                    name,
                    left_out,
                    "lock vanished from Redis while its function ran, so another holder may have run too; look for a flush, an eviction, a failover, a restart, or a command of your application on the same key"
                );
            });
        }
        self.count_in_metrics(Loss::Taken);
        self.count_in_stats(counters);
    }
}

fn is_first(has_happened: &AtomicBool) -> bool {
    !has_happened.swap(true, Ordering::Relaxed)
}

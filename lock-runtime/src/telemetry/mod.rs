//! Logs, metrics and spans.

mod dropped_callers;
mod labels;
mod log_line;
mod log_thread;
mod log_throttle;
mod losses;
#[cfg(any(feature = "metrics", feature = "metrics-025"))]
mod metrics;
#[cfg(not(any(feature = "metrics", feature = "metrics-025")))]
#[path = "without_metrics.rs"]
mod metrics;
mod recent_reasons;
mod span;
mod stats;
mod stderr;
pub mod targets;

#[cfg(any(feature = "metrics", feature = "metrics-025"))]
pub use metrics::buckets;
pub use stats::Stats;

pub(crate) use dropped_callers::{CANCELLED, DROPPED_CALLER_LINES, log_suppressed_bodies};
pub(crate) use labels::{
    AcquisitionOutcome, Cancellation, Failure, Loss, NodeState, QuorumOutcome, RenewalOutcome,
    ResultOutcome, TransactionOutcome,
};
pub(crate) use log_line::{contain_panic, log};
pub(crate) use log_thread::{
    flush_reports, is_renewing_thread, queue_reports_on_this_thread, report,
};
pub(crate) use log_throttle::{
    CALL_LINES, LogTimer, OUTAGE_LINES, REPEAT_INTERVAL, SETTING_LINES, STUCK_LINES,
};
pub(crate) use losses::CallLosses;
#[cfg(test)]
pub(crate) use losses::VANISHED;
pub(crate) use metrics::{
    CallMetrics, Meters, NodeMeter, WaitingCall, count_attempt, count_refused, watch,
};
pub(crate) use recent_reasons::RecentReasons;
pub(crate) use span::{CallSpan, has_subscriber};
#[cfg(test)]
pub(crate) use stats::Counter;
pub(crate) use stats::Counters;
pub(crate) use stderr::{Watched, log_or_print, print};

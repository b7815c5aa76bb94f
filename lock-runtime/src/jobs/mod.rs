//! Jobs: functions that succeed once for each due time, period or tick.
//!
//! `quorum/stored/job_round.rs` describes how the nodes agree on a job's last-run record.

pub(crate) mod call;
#[cfg(feature = "cron")]
pub(crate) mod cron;
pub(crate) mod log;
mod method;
mod mistakes;
pub(crate) mod repeat;
mod request;
mod rerun;
mod timetable;

pub use method::AsyncMethod;
pub use request::Once;

//! Jobs: functions that succeed once for each due time, period or tick.
//!
//! How the nodes agree on the record of a run is in `quorum/stored/record.rs`.

pub(crate) mod call;
#[cfg(feature = "cron")]
pub(crate) mod cron;
mod log;
mod method;
mod mistakes;
pub(crate) mod repeat;
mod request;
mod rerun;
mod timetable;

pub use method::AsyncMethod;
pub use request::Once;

//! Writes log lines so that a failing logger cannot affect a call.

use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs code that calls the user's logger, and returns `None` if that panics. For example, `tracing-subscriber` panics if
/// its output is on a full disk.
pub(crate) fn contain_panic<T>(log: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(log)).ok()
}

/// Logs a line with the `tracing` macro of this name, as in `log!(warn, name, "lock lost")`.
macro_rules! log {
    ($level:ident, $($event:tt)+) => {{
        $crate::telemetry::contain_panic(|| tracing::$level!($($event)+));
    }};
}

pub(crate) use log;

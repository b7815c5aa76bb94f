//! Writes log lines so that a failing logger cannot affect a call.
//!
//! The library enables the `log` feature of `tracing` for the whole service, so a service with only a `log` logger
//! receives events from every crate that uses `tracing`. If a logger panics, the line is lost, and the call continues.
//!
//! A user's error is logged with `Display` and up to eight `source()` errors of 512 characters each, if its type allows
//! that. The builder API logs sources only for `io::Error` and `Box<dyn Error + Send + Sync>`. `repeat` and `restart`
//! log the `Debug` format. The text is cut off after 4,096 characters, and keys in it are redacted.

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

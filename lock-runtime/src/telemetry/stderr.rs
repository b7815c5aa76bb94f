//! Prints the errors that no caller receives to stderr, unless a logger accepts them.

use std::fmt::{Debug, Write as _};
use std::io::{Write, stderr};

use crate::util::fmt::Escaped;

/// Whether a logger accepts an error from the current module. Without a subscriber, tracing uses the `log` crate.
macro_rules! logs_errors {
    () => {
        $crate::telemetry::contain_panic(|| {
            tracing::event_enabled!(tracing::Level::ERROR)
                || !$crate::telemetry::has_subscriber()
                    && tracing::log::log_enabled!(tracing::log::Level::Error)
        })
        .unwrap_or(false)
    };
}

/// Like `log!`, for a problem that only this line reveals. Its fields must be variables.
macro_rules! log_or_print {
    ($level:ident, $($field:ident,)* $message:literal) => {{
        // Ask first, because the question leaves state in per-layer filters that only an event clears.
        if !$crate::telemetry::logs_errors!() {
            $crate::telemetry::print($message, &[$((stringify!($field), &$field)),*]);
        }
        $crate::telemetry::contain_panic(|| tracing::$level!($($field,)* $message));
    }};
}

pub(crate) use {log_or_print, logs_errors};

pub(crate) fn print(message: &str, fields: &[(&str, &dyn Debug)]) {
    let mut line = format!("ERROR lock_runtime: {message}");
    for (name, value) in fields {
        let _ = write!(line, " {name}={value:?}");
    }
    // Unlike `eprintln!`, this cannot panic, and writes the line in one piece.
    let _ = stderr().write_all(format!("{}\n", Escaped(&line)).as_bytes());
}

//! Prints the errors that no caller receives to stderr, unless a logger formats them.
//!
//! Nothing here asks whether an event is enabled. A layer that prints nothing can enable it, and the question leaves state in
//! per-layer filters that makes them drop the service's next line.

use std::cell::Cell;
use std::fmt::{self, Debug, Display, Write as _};
use std::io::{Write, stderr};

use crate::util::fmt::Escaped;

/// A part of an event, which records whether a logger has formatted it.
pub(crate) struct Watched<T> {
    value: T,
    was_formatted: Cell<bool>,
}

impl<T> Watched<T> {
    pub(crate) fn new(value: T) -> Self {
        let was_formatted = Cell::new(false);
        Self {
            value,
            was_formatted,
        }
    }

    pub(crate) fn was_formatted(&self) -> bool {
        self.was_formatted.get()
    }
}

impl<T: Display> Display for Watched<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.was_formatted.set(true);
        self.value.fmt(f)
    }
}

/// Like `log!`, for a problem that only this line reveals. Its fields must be variables.
macro_rules! log_or_print {
    ($level:ident, target: $target:expr, $($field:ident,)* $message:literal) => {{
        let message = $crate::telemetry::Watched::new($message);
        $crate::telemetry::contain_panic(|| tracing::$level!(target: $target, $($field,)* "{}", message));
        if !message.was_formatted() {
            $crate::telemetry::print($message, &[$((stringify!($field), &$field)),*]);
        }
    }};
    ($level:ident, $($event:tt)+) => {
        $crate::telemetry::log_or_print! { $level, target: module_path!(), $($event)+ }
    };
}

pub(crate) use log_or_print;

pub(crate) fn print(message: &str, fields: &[(&str, &dyn Debug)]) {
    let mut line = format!("ERROR lock_runtime: {message}");
    for (name, value) in fields {
        let _ = write!(line, " {name}={value:?}");
    }
    // Unlike `eprintln!`, this cannot panic, and writes the line in one piece.
    let _ = stderr().write_all(format!("{}\n", Escaped(&line)).as_bytes());
}

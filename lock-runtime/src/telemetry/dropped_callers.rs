//! Throttles the lines about bodies whose caller was dropped. They come in waves and each can be partly done work, so the
//! number of suppressed lines is logged without waiting for the next wave.

use super::log_throttle::{LogThrottle, REPEAT_INTERVAL};
use super::{log, log_or_print};

/// The event of a body that was cancelled with its caller. The others are the outcomes of bodies that continued.
pub(crate) const CANCELLED: &str = "cancelled";

pub(crate) static DROPPED_CALLER_LINES: LogThrottle = LogThrottle::new(REPEAT_INTERVAL);

pub(crate) fn log_suppressed_bodies() {
    for (name, outcome, count) in DROPPED_CALLER_LINES.take_suppressed() {
        if outcome == CANCELLED {
            log!(
                warn,
                name,
                count,
                "more functions were cancelled since the last such line, because their callers were dropped"
            );
        } else {
            log_or_print!(
                error,
                name,
                outcome,
                count,
                "more functions failed since the last such line, after their callers were dropped"
            );
        }
    }
}

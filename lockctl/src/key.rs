//! Checks a lock key from the command line.

use crate::exit::warn;

/// Warns about surrounding whitespace and control characters, which often come from a paste or a file with CRLF.
pub(crate) fn warn_of_invisible_characters(key: &str) {
    if !key.trim().is_empty() && (key.trim() != key || key.contains(char::is_control)) {
        warn(&format!(
            "the key {key:?} has invisible characters, so it names a different lock than the key without them"
        ));
    }
}

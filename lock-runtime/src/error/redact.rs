//! Removes keys from the errors and panics of users, for logs above the level `DEBUG`.
//!
//! Such an error may contain the message of a `LockError`, even as a string that was quoted again. So this works on text.

use std::any::Any;

use crate::key::LockKey;

/// Removes each key that one of our messages names. Also removes `own` keys in any other place, unless they look like a
/// word or a number.
pub(crate) fn without_keys<'a>(text: &str, own: impl IntoIterator<Item = &'a LockKey>) -> String {
    let mut clean = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("lock ") {
        clean.push_str(before);
        let (words, after) = if let Some(key) = after.strip_prefix('`') {
            ("lock", key.split_once('`').map_or("", |(_, after)| after))
        } else if let Some(after) = after.strip_prefix("key ").and_then(after_quoted) {
            ("lock key", after.trim_start_matches('…'))
        } else {
            ("lock ", after)
        };
        clean.push_str(words);
        rest = after;
    }
    clean.push_str(rest);
    own.into_iter()
        .map(LockKey::as_str)
        .filter(|key| {
            key.contains(char::is_alphanumeric) && !key.chars().all(char::is_alphanumeric)
        })
        .fold(clean, |text, key| text.replace(key, "…"))
}

/// The text after the quoted string with which it begins. Each further `Debug` has doubled the backslashes, and has added
/// one before each quote.
fn after_quoted(text: &str) -> Option<&str> {
    let quoted = text.trim_start_matches('\\');
    let escapes = text.len() - quoted.len();
    let mut rest = quoted.strip_prefix('"')?;
    while let Some((before, after)) = rest.split_once('"') {
        let backslashes = before.len() - before.trim_end_matches('\\').len();
        if backslashes % (2 * (escapes + 1)) == escapes {
            return Some(after);
        }
        rest = after;
    }
    Some("")
}

/// The text of a panic. It may contain keys.
pub(crate) fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied());
    format!("panicked: {}", text.unwrap_or("no message"))
}

//! Removes lock keys from users' error and panic messages, for logs above `DEBUG` level.
//!
//! This works on strings, because a user's error may embed the message of a `LockError`, possibly quoted several times.

use std::any::Any;

use crate::key::LockKey;
use crate::util::fmt::shortened;

/// The words that follow ``lock `key` `` in the messages of `message.rs`. A test has every kind of error.
const AFTER_KEY: [&str; 16] = [
    "cannot commit: ",
    "had expired before it was released",
    "has an unreadable record: ",
    "has no answer, ",
    "is busy: ",
    "is in doubt: ",
    "is not available: ",
    "is not due: ",
    "is not needed: ",
    "not acquired: ",
    "not confirmed by ",
    "was already lost when ",
    "was already used for another request",
    "was lost after ",
    "was released early: ",
    "was rolled back: ",
];

/// Prepares the text of an error or a panic for a log line. It removes the keys from any of this crate's messages within
/// `text`, and limits its length. It also removes the `own` keys wherever they appear, unless they could be an ordinary
/// word, a number or punctuation.
pub(crate) fn without_keys<'a>(text: &str, own: impl IntoIterator<Item = &'a LockKey>) -> String {
    let mut clean = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("lock ") {
        clean.push_str(before);
        let quoted_key = after
            .strip_prefix("key ")
            .filter(|_| before.ends_with("invalid "));
        let (words, after) = if let Some(after) = after_own_key(before, after) {
            ("lock", after)
        } else if let Some(after) = quoted_key.and_then(after_quoted) {
            ("lock key", after.trim_start_matches('…'))
        } else {
            ("lock ", after)
        };
        clean.push_str(words);
        rest = after;
    }
    clean.push_str(rest);

    let clean = own
        .into_iter()
        .map(LockKey::as_str)
        .filter(|key| {
            key.contains(char::is_alphanumeric) && !key.chars().all(char::is_alphanumeric)
        })
        .fold(clean, |text, key| text.replace(key, "…"));
    shortened(&clean).into_owned()
}

/// Takes the text around the word `lock`. If that is a part of one of this crate's messages, returns what follows the key.
fn after_own_key<'a>(before: &str, after: &'a str) -> Option<&'a str> {
    let Some((_, rest)) = after.strip_prefix('`')?.split_once('`') else {
        // This may be one of our messages that was cut off within its key. A sentence is more likely another's text.
        let is_own = !before.ends_with(char::is_alphanumeric) && !after.contains(' ');
        return is_own.then_some("");
    };
    let is_invalid = matches!(
        before.rsplitn(4, ' ').collect::<Vec<_>>()[..],
        ["", "for", _, start] if start.ends_with("invalid")
    );
    let is_own = is_invalid
        || before.ends_with("this task already holds ")
        || rest.strip_prefix(' ').is_some_and(can_follow_key);
    is_own.then_some(rest)
}

/// Whether one of this crate's messages continues with this text after its key.
fn can_follow_key(text: &str) -> bool {
    AFTER_KEY.iter().any(|words| text.starts_with(words))
}

/// Skips the quoted string at the start of `text` and returns the rest, or `None` if there is no opening quote.
///
/// The string may have been escaped repeatedly. Each round of `Debug` formatting doubles the backslashes and adds one
/// before each quote.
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

/// Formats a panic payload. The message is not redacted, so it may contain lock keys.
pub(crate) fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied());
    format!("panicked: {}", text.unwrap_or("no message"))
}

#[cfg(test)]
mod tests;

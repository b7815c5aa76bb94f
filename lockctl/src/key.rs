//! Checks a lock key from the command line.
//!
//! A trailing space or carriage return names another lock, and causes a warning. All commands except `run` reject a key
//! that looks like a PostgreSQL URL, so that a misplaced URL is not printed. `LockManager::inspect` accepts such a key.

use lock_runtime::__private::Escaped;

use crate::exit::warn;

/// Warns about surrounding whitespace and control characters, which often come from a paste or a file with CRLF.
pub(crate) fn warn_of_invisible_characters(key: &str) {
    if !key.trim().is_empty() && (key.trim() != key || key.contains(char::is_control)) {
        warn(&format!(
            "the key \"{}\" has invisible characters, so it names a different lock than the key without them",
            Escaped(key)
        ));
    }
}

/// Says how to pass a key that seems to have been copied with its escapes. Call this if nothing was found under it.
pub(crate) fn warn_of_escapes(key: &str) {
    let Some(meant) = unescaped(key).filter(|meant| meant != key) else {
        return;
    };
    let form = if meant.contains('\0') {
        "a command line cannot have its NUL character, so use `LockManager::inspect`".to_owned()
    } else {
        format!("write it in Bash as {}", with_escapes(&meant))
    };
    warn(&format!(
        "the backslashes in this key were taken literally; if you copied it with escapes from a list or a log, {form}"
    ));
}

/// Quotes a key for a shell, on one line. One with invisible characters needs a shell with `$'…'`, such as Bash.
pub(crate) fn quoted(key: &str) -> String {
    if Escaped(key).to_string() == key {
        format!("'{}'", key.replace('\'', r"'\''"))
    } else {
        with_escapes(key)
    }
}

fn with_escapes(key: &str) -> String {
    format!("$'{}'", key.as_bytes().escape_ascii())
}

/// Reverses [`Escaped`]. Returns `None` if a backslash begins none of its escapes.
fn unescaped(mut rest: &str) -> Option<String> {
    let mut key = String::new();
    while let Some((before, escape)) = rest.split_once('\\') {
        let (character, after) = match escape.split_at_checked(1)? {
            ("0", after) => ('\0', after),
            ("n", after) => ('\n', after),
            ("r", after) => ('\r', after),
            ("t", after) => ('\t', after),
            ("\\", after) => ('\\', after),
            ("u", after) => {
                let (digits, after) = after.strip_prefix('{')?.split_once('}')?;
                (
                    char::from_u32(u32::from_str_radix(digits, 16).ok()?)?,
                    after,
                )
            }
            _ => return None,
        };
        key.push_str(before);
        key.push(character);
        rest = after;
    }
    Some(key + rest)
}

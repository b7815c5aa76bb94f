//! Detects a stored field that was renamed: the type ignores it, and fills in another field of the same object.
//!
//! It compares the stored JSON with that of the value which was read from it. Asking the deserializer what it has ignored
//! would miss tagged enums and flattened structs, because serde buffers their fields.

use serde_json::{Map, Value};

/// `again` is the JSON of the value that was read from `stored`.
pub(super) fn loses_value(stored: &[u8], again: &[u8]) -> bool {
    match (
        serde_json::from_slice(stored),
        serde_json::from_slice(again),
    ) {
        (Ok(stored), Ok(again)) => loses(&stored, &again),
        _ => false,
    }
}

fn loses(stored: &Value, again: &Value) -> bool {
    match (stored, again) {
        (Value::Object(stored), Value::Object(again)) => {
            has_renamed_field(stored, again)
                || loses_result(stored, again)
                || shared(stored, again).any(|(one, other)| loses(one, other))
        }
        (Value::Array(stored), Value::Array(again)) => {
            // The elements of a set can come back in another order.
            let has_moved = |one| again.iter().any(|other| reappears(one, other));
            let mut pairs = stored.iter().zip(again);
            pairs.any(|(one, other)| loses(one, other) && !has_moved(one))
        }
        _ => false,
    }
}

/// A field that was only added or only removed does not count. Neither does one with an `alias`, whose value reappears
/// under the new name.
fn has_renamed_field(stored: &Map<String, Value>, again: &Map<String, Value>) -> bool {
    let mut gained: Vec<_> = only_in(again, stored).collect();
    let mut is_lost = false;
    for vanished in only_in(stored, again) {
        match gained.iter().position(|value| reappears(vanished, value)) {
            Some(at) => drop(gained.swap_remove(at)),
            None => is_lost |= !is_empty(vanished),
        }
    }
    is_lost && !gained.is_empty()
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(elements) => elements.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Whether a stored `Result` was read as a struct that ignores it, as happens after a newtype around it is removed.
fn loses_result(stored: &Map<String, Value>, again: &Map<String, Value>) -> bool {
    let is_aliased =
        |value: &Value| !value.is_null() && again.values().any(|it| reappears(value, it));
    let is_lost =
        |name| !again.contains_key(name) && stored.get(name).is_some_and(|it| !is_aliased(it));
    stored.len() == 1 && (is_lost("Ok") || is_lost("Err"))
}

/// Whether `again` is the `stored` value, apart from fields that were added, removed or aliased inside it.
fn reappears(stored: &Value, again: &Value) -> bool {
    match (stored, again) {
        (Value::Object(stored), Value::Object(again)) => {
            (stored.is_empty() || !again.is_empty())
                && !has_renamed_field(stored, again)
                && shared(stored, again).all(|(one, other)| reappears(one, other))
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && !loses(stored, again)
        }
        _ => stored == again,
    }
}

fn only_in<'a>(
    one: &'a Map<String, Value>,
    other: &Map<String, Value>,
) -> impl Iterator<Item = &'a Value> {
    let fields = one.iter().filter(|(name, _)| !other.contains_key(*name));
    fields.map(|(_, value)| value)
}

fn shared<'a>(
    one: &'a Map<String, Value>,
    other: &'a Map<String, Value>,
) -> impl Iterator<Item = (&'a Value, &'a Value)> {
    one.iter()
        .filter_map(|(name, value)| Some((value, other.get(name)?)))
}

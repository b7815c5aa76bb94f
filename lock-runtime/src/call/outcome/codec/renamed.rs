//! Detects a stored field that was renamed: the type ignores it, and fills in another field of the same object.
//!
//! It compares the stored JSON with that of the value which was read from it. Asking the deserializer what it has ignored
//! would miss tagged enums and flattened structs, because serde buffers their fields.

use serde_json::{Map, Value};

use super::digest::digest;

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
                || shared(stored, again).any(|(one, other)| loses(one, other))
        }
        // The elements of a set can come back in another order, which the digest ignores.
        (Value::Array(stored), Value::Array(again)) if digest(stored) != digest(again) => stored
            .iter()
            .zip(again)
            .any(|(one, other)| loses(one, other)),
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
            None => is_lost |= !vanished.is_null(),
        }
    }
    is_lost && !gained.is_empty()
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

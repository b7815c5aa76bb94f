//! Detects a stored field that was renamed: the type ignores it, and fills in another field of the same object.
//!
//! It compares the stored JSON with that of the value which was read from it. Asking the deserializer what it has ignored
//! would miss tagged enums and flattened structs, because serde buffers their fields.

use std::collections::HashMap;

use serde_json::{Map, Value, json};

use super::scalar::hash;

/// The most kinds of field for which one replay reads its result again. Any further ones count as ignored.
const MAX_PROBES: usize = 64;

type Object = Map<String, Value>;

/// What some JSON gives, compared with the replayed value. The variants are ordered by similarity.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reading {
    Error,
    OtherValue,
    SameValue,
}

/// `again` is the JSON of the value that was read from `stored`. `read` compares what some other JSON gives.
pub(super) fn loses_value(stored: &[u8], again: &[u8], read: &dyn Fn(&[u8]) -> Reading) -> bool {
    let (Ok(stored), Ok(again)) = (
        serde_json::from_slice(stored),
        serde_json::from_slice(again),
    ) else {
        return false;
    };
    let mut comparison = Comparison {
        stored: &stored,
        read,
        ignored: HashMap::new(),
    };
    comparison.loses("", &stored, &again)
}

/// Each `path` is the JSON pointer of a part of the stored result.
struct Comparison<'a> {
    stored: &'a Value,
    read: &'a dyn Fn(&[u8]) -> Reading,
    /// Whether a field is ignored, by the hash of its name and those of its neighbours. A list's elements share an entry.
    ignored: HashMap<u64, bool>,
}

impl Comparison<'_> {
    fn loses(&mut self, path: &str, stored: &Value, again: &Value) -> bool {
        match (stored, again) {
            (Value::Object(stored), Value::Object(again)) => {
                self.has_renamed_field(path, stored, again)
                    || self.loses_result(path, stored, again)
                    || shared(stored, again)
                        .any(|(name, one, other)| self.loses(&inside(path, name), one, other))
            }
            (Value::Array(stored), Value::Array(again)) => {
                let mut pairs = stored.iter().zip(again).enumerate();
                pairs.any(|(index, (one, other))| {
                    let path = format!("{path}/{index}");
                    // The elements of a set can come back in another order.
                    self.loses(&path, one, other)
                        && !again.iter().any(|other| self.reappears(&path, one, other))
                })
            }
            _ => false,
        }
    }

    /// A field that was only added or only removed does not count. Neither does one with an `alias`, whose value reappears
    /// under the new name, nor one that the type converts, as with `#[serde(from)]`.
    fn has_renamed_field(&mut self, path: &str, stored: &Object, again: &Object) -> bool {
        let mut gained: Vec<_> = only_in(again, stored).map(|(_, value)| value).collect();
        let mut missing = Vec::new();
        for (name, value) in only_in(stored, again) {
            let path = inside(path, name);
            match gained
                .iter()
                .position(|it| self.reappears(&path, value, it))
            {
                Some(at) => drop(gained.swap_remove(at)),
                None if is_empty(value) => {}
                None => missing.push((name, path, value)),
            }
        }

        !gained.is_empty()
            && missing.into_iter().any(|(name, inner, value)| {
                // A field that the type converts can have a renamed one inside it.
                self.is_ignored(path, name, stored, again)
                    || gained.iter().any(|it| self.loses(&inner, value, it))
            })
    }

    /// Whether a stored `Result` was read as a struct that ignores it, as happens after a newtype around it is removed.
    fn loses_result(&mut self, path: &str, stored: &Object, again: &Object) -> bool {
        let Some((name, value)) = only_in(stored, again).next() else {
            return false;
        };
        if stored.len() > 1 || !matches!(name, "Ok" | "Err") {
            return false;
        }
        let inner = inside(path, name);
        let is_aliased =
            !value.is_null() && again.values().any(|it| self.reappears(&inner, value, it));
        !is_aliased && self.is_ignored(path, name, stored, again)
    }

    /// Whether `again` is the `stored` value, apart from fields that were added, removed or aliased inside it.
    fn reappears(&mut self, path: &str, stored: &Value, again: &Value) -> bool {
        match (stored, again) {
            (Value::Object(stored), Value::Object(again)) => {
                (stored.is_empty() || !again.is_empty())
                    && !self.has_renamed_field(path, stored, again)
                    && shared(stored, again)
                        .all(|(name, one, other)| self.reappears(&inside(path, name), one, other))
            }
            (Value::Array(one), Value::Array(other)) => {
                one.len() == other.len() && !self.loses(path, stored, again)
            }
            _ => stored == again,
        }
    }

    fn is_ignored(&mut self, path: &str, name: &str, stored: &Object, again: &Object) -> bool {
        let neighbours: [Vec<_>; 2] = [stored, again].map(|it| it.keys().collect());
        let kind = hash((name, neighbours));
        if let Some(is_ignored) = self.ignored.get(&kind) {
            return *is_ignored;
        }
        if self.ignored.len() >= MAX_PROBES {
            return true;
        }

        let is_ignored = self.probe(path, name);
        self.ignored.insert(kind, is_ignored);
        is_ignored
    }

    /// Reads the result again, to see whether the type ignores this field.
    fn probe(&self, path: &str, name: &str) -> bool {
        let read_after = |edit: &dyn Fn(&mut Object) -> Option<Value>| {
            let mut edited = self.stored.clone();
            let parent = edited.pointer_mut(path).and_then(Value::as_object_mut);
            parent.and_then(edit);
            (self.read)(edited.to_string().as_bytes())
        };
        // Even the unedited result can give another value, as with a random default. Only an error then proves a use.
        let unedited = read_after(&|_| None);
        // Removing the field instead could make a conversion panic, or select another variant of an untagged enum.
        read_after(&|parent| parent.insert(name.to_owned(), json!([[], ""]))) >= unedited
    }
}

/// Extends a JSON pointer by a field.
fn inside(path: &str, name: &str) -> String {
    format!("{path}/{}", name.replace('~', "~0").replace('/', "~1"))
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

fn only_in<'a>(one: &'a Object, other: &Object) -> impl Iterator<Item = (&'a str, &'a Value)> {
    let fields = one.iter().filter(|(name, _)| !other.contains_key(*name));
    fields.map(|(name, value)| (&**name, value))
}

fn shared<'a>(
    one: &'a Object,
    other: &'a Object,
) -> impl Iterator<Item = (&'a str, &'a Value, &'a Value)> {
    one.iter()
        .filter_map(|(name, value)| Some((&**name, value, other.get(name)?)))
}

//! Finds the fields that a result's type has gained, and that no recorded result has. The test could not see a later
//! edit of such a field.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::context::replay_log::Reserialized;

/// Returns the fields that `value` has gained since it was stored as `own`, except those in one of `all` records.
///
/// The fields inside a gained field do not count, because they belong to its default, which a body may never return.
pub(super) fn unrecorded(value: &Reserialized, own: &str, all: &[&String]) -> BTreeSet<String> {
    let paths_in = |json: &str| {
        let json = serde_json::from_str(json).unwrap_or_default();
        paths(&json, &value.fields, "result")
    };
    // A record is `1 result <request hash> <JSON>`.
    let stored = |record: &str| record.splitn(4, ' ').last().map_or_default(paths_in);

    let own = stored(own);
    let mut gained = &paths_in(&value.json) - &own;
    let is_outermost = |(parent, name): (&str, &str)| own.contains(parent) && name != "*";
    gained.retain(|path| path.rsplit_once('.').is_some_and(is_outermost));
    gained.retain(|path| !all.iter().any(|record| stored(record).contains(path)));
    gained
}

/// Returns `path` and the paths of everything in `json`. A list adds no name, and a map key or a variant adds `*`.
fn paths(json: &Value, fields: &BTreeSet<String>, path: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::from([path.to_owned()]);
    for element in json.as_array().into_iter().flatten() {
        found.extend(paths(element, fields, path));
    }
    for (name, value) in json.as_object().into_iter().flatten() {
        let is_field = fields.contains(name) || name == "Ok" || name == "Err";
        let name = if is_field { name } else { "*" };
        found.extend(paths(value, fields, &format!("{path}.{name}")));
    }
    found
}

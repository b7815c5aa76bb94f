//! The file of a replay test, which is stored format 12. Every later release must read it. Version 1 of the
//! file, format 10, is the same without the optional facts of an entry.
//!
//! The file is sorted JSON, with a `version` and `entries`, which never expire. An entry has these fields:
//!
//! | Field | Value | Since version |
//! |---|---|---|
//! | `locks` | The other locks that any of its calls took | 1 |
//! | `locks_of_every_call` | Those that all of its calls took | 2 |
//! | `plain_lock` | `true` for a plain lock | 2 |
//! | `record` | A result's idempotency record | 1 |
//! | `remember_ms` | A result's `remember` | 2 |
//! | `schedule` | A job's `cron` and zone, its period, or `tick` | 2 |

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use serde_json::{Value, json};

use crate::util::fmt::{Escaped, is_visible};

const VERSION: u64 = 2;

/// How the idempotency record of a result with a value begins.
pub(super) const RESULT: &str = "1 result ";

/// The entries, by their result key, job key or plain lock key.
pub(super) type Entries = BTreeMap<String, Entry>;

#[derive(Clone, Default, PartialEq)]
pub(super) struct Entry {
    pub(super) locks: BTreeSet<String>,
    pub(super) locks_of_every_call: Option<BTreeSet<String>>,
    /// A job or a result can share its key with a plain lock.
    pub(super) is_plain_lock: bool,
    /// The result as the table has it.
    pub(super) record: Option<String>,
    pub(super) remember_ms: Option<u64>,
    pub(super) schedule: Option<String>,
}

/// Rejects any field that the next write would lose.
pub(super) fn read(path: &Path) -> io::Result<Entries> {
    let text = match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Entries::new()),
        text => text?,
    };
    let text = text.trim_start_matches('\u{feff}');
    if text.contains("\n=======") {
        let reason = "it has a merge conflict. Keep the entries of both sides. Git may have mixed two entries, so copy each one whole from its branch";
        return Err(io::Error::other(reason));
    }
    let file: Value = serde_json::from_str(text)?;
    let has_two_fields = file.as_object().is_some_and(|fields| fields.len() == 2);
    let entries = file["entries"].as_object();
    let is_known = matches!(file["version"].as_u64(), Some(1..=VERSION));
    let Some(entries) = entries.filter(|_| has_two_fields && is_known) else {
        let reason = "it is from a later release, or its fields are not `entries` and `version`";
        return Err(io::Error::other(reason));
    };

    // `serde_json` keeps only the last field of a name, and each field that it drops had a colon.
    if text.matches(':').count() > file.to_string().matches(':').count() {
        let is_repeated = |key: &&String| text.matches(&format!("{}:", json!(key))).count() > 1;
        let name = entries.keys().find(is_repeated).map_or("a field", |it| it);
        return Err(io::Error::other(format!(
            "it has {} twice, as after a merge. Keep the entries of both sides, each under its own key. If both have \
             added one key, keep the entry that is deployed, and give the other call a new id",
            Escaped(name)
        )));
    }

    let entry = |(key, entry): (&String, &Value)| match parse(entry) {
        Some(entry) => Ok((key.clone(), entry)),
        None => Err(io::Error::other(format!(
            "the entry `{}` is invalid",
            Escaped(key)
        ))),
    };
    entries.iter().map(entry).collect()
}

fn parse(json: &Value) -> Option<Entry> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let keys = |value: &Value| value.as_array()?.iter().map(text).collect();
    let entry = Entry {
        locks: keys(&json["locks"])?,
        locks_of_every_call: keys(&json["locks_of_every_call"]),
        is_plain_lock: json["plain_lock"] == true,
        record: text(&json["record"]).filter(|it| it.starts_with(RESULT)),
        remember_ms: json["remember_ms"].as_u64(),
        schedule: text(&json["schedule"]),
    };
    (json.as_object()?.len() == to_json(&entry).as_object()?.len()).then_some(entry)
}

/// The fields are in alphabetical order, so that `serde_json`'s feature `preserve_order` changes nothing.
fn to_json(entry: &Entry) -> Value {
    let fields = [
        ("locks", json!(entry.locks)),
        ("locks_of_every_call", json!(entry.locks_of_every_call)),
        ("plain_lock", json!(entry.is_plain_lock.then_some(true))),
        ("record", json!(entry.record)),
        ("remember_ms", json!(entry.remember_ms)),
        ("schedule", json!(entry.schedule)),
    ];
    fields.into_iter().filter(|it| !it.1.is_null()).collect()
}

pub(super) fn write(path: &Path, entries: &Entries) -> io::Result<()> {
    let entries = entries.iter().map(|(key, entry)| (key, to_json(entry)));
    let file = json!({ "entries": entries.collect::<Value>(), "version": VERSION });

    // An invisible character, such as a bidirectional control, would make a review show other text than the file has.
    let mut text = String::new();
    for character in format!("{file:#}\n").chars() {
        if character == '\n' || is_visible(character) {
            text.push(character);
        } else {
            let units = character.encode_utf16(&mut [0; 2]).to_vec();
            text.extend(units.iter().map(|unit| format!("\\u{unit:04x}")));
        }
    }

    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(path, text)
}

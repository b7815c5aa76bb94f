//! The file of a replay test, which is stored format 10. Every later release must read it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use serde_json::{Value, json};

use crate::util::fmt::Escaped;

const VERSION: u64 = 1;

/// How the idempotency record of a result with a value begins.
pub(super) const RESULT: &str = "1 result ";

/// The entries, by their result key or job key.
pub(super) type Entries = BTreeMap<String, Entry>;

#[derive(Clone, Default, PartialEq)]
pub(super) struct Entry {
    pub(super) locks: BTreeSet<String>,
    /// The result as the table has it, or `None` for a job.
    pub(super) record: Option<String>,
}

/// Rejects any field that the next write would lose.
pub(super) fn read(path: &Path) -> io::Result<Entries> {
    let text = match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Entries::new()),
        text => text?,
    };
    let file: Value = serde_json::from_str(text.trim_start_matches('\u{feff}'))?;
    let has_two_fields = file.as_object().is_some_and(|fields| fields.len() == 2);
    let entries = file["entries"].as_object();
    let Some(entries) = entries.filter(|_| has_two_fields && file["version"] == VERSION) else {
        let reason = "it is from a later release, or its fields are not `entries` and `version`";
        return Err(io::Error::other(reason));
    };

    let entry = |(key, entry): (&String, &Value)| match parse(entry) {
        Some(entry) => Ok((key.clone(), entry)),
        None => Err(io::Error::other(format!(
            "the entry `{}` is invalid",
            Escaped(key)
        ))),
    };
    entries.iter().map(entry).collect()
}

fn parse(entry: &Value) -> Option<Entry> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let locks = entry["locks"].as_array()?.iter().map(text);
    let locks = locks.collect::<Option<_>>()?;
    let record = text(&entry["record"]).filter(|it| it.starts_with(RESULT));
    let is_whole = entry.as_object()?.len() == 1 + usize::from(record.is_some());
    is_whole.then_some(Entry { locks, record })
}

/// The fields are in alphabetical order, so that `serde_json`'s feature `preserve_order` changes nothing.
pub(super) fn write(path: &Path, entries: &Entries) -> io::Result<()> {
    let entries = entries.iter().map(|(key, entry)| match &entry.record {
        Some(record) => (key, json!({ "locks": entry.locks, "record": record })),
        None => (key, json!({ "locks": entry.locks })),
    });
    let file = json!({ "entries": entries.collect::<Value>(), "version": VERSION });

    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(path, format!("{file:#}\n"))
}

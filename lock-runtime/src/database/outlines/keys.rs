//! Reads ranges of the table's keys, and matches them against an outline.

use crate::database::{DatabaseError, Session};

/// The `LIMIT` in `list_keys.sql`.
const PAGE_SIZE: usize = 200;

/// How many pages of functions or prefixes are read.
const MAX_PAGES: usize = 50;

pub(super) struct Row {
    /// The key, after the start that was searched for.
    pub(super) rest: String,
    pub(super) owner: String,
    /// `live`, `expired` or `none`.
    record: String,
}

/// Some keys, without their prefix, that fit an outline and have a record.
pub(super) struct Sample {
    pub(super) keys: Vec<String>,
    /// Whether further keys may fit.
    is_partial: bool,
}

impl Sample {
    pub(super) fn may_have_records(&self) -> bool {
        self.is_partial || !self.keys.is_empty()
    }
}

pub(super) async fn sample(
    session: &mut impl Session,
    prefix: &str,
    outline: &str,
) -> Result<Sample, DatabaseError> {
    let head = outline.split_once('*').map_or(outline, |(head, _)| head);
    let rows = list(session, &[prefix, head].concat(), "").await?;
    let is_partial = rows.len() == PAGE_SIZE && head != outline;
    // Expired records can fill a page. They then stand for the live ones that may follow.
    let has_record = |row: &&Row| row.record == "live" || is_partial && row.record == "expired";
    let keys = rows
        .iter()
        .filter(has_record)
        .map(|row| [head, &row.rest].concat());
    Ok(Sample {
        keys: keys.filter(|key| fits(outline, key)).collect(),
        is_partial,
    })
}

/// Reads the rows whose keys begin with `start`.
pub(super) async fn list_all(
    session: &mut impl Session,
    start: &str,
) -> Result<Vec<Row>, DatabaseError> {
    let (mut rows, mut from) = (Vec::new(), String::new());
    for _ in 0..MAX_PAGES {
        let page = list(session, start, &from).await?;
        let is_last = page.len() < PAGE_SIZE;
        if let Some(last) = page.iter().map(|row| &row.rest).max() {
            from = format!("{last}\0");
        }
        rows.extend(page);
        if is_last {
            break;
        }
    }
    Ok(rows)
}

/// Reads one page of the rows whose keys begin with `start`, and continue with `from` or later.
async fn list(
    session: &mut impl Session,
    start: &str,
    from: &str,
) -> Result<Vec<Row>, DatabaseError> {
    let sql = &session.dialect().receipts().list_keys;
    let first = [start, from].concat();
    let page = session.query(sql, &[first.as_bytes()]).await?;

    let text = |hex: &str| String::from_utf8(hex::decode(hex).ok()?).ok();
    let row = |entry: &str| {
        let (key, rest) = entry.split_once(' ')?;
        let (record, owner) = rest.split_once(' ')?;
        Some(Row {
            rest: text(key)?.strip_prefix(start)?.to_owned(),
            owner: text(owner).unwrap_or_default(),
            record: record.to_owned(),
        })
    };
    let page = String::from_utf8(page.unwrap_or_default()).unwrap_or_default();
    Ok(page.split(',').filter_map(row).collect())
}

/// Whether some values for the outline's placeholders give this key.
pub(super) fn fits(outline: &str, key: &str) -> bool {
    let Some((head, rest)) = outline.split_once('*') else {
        return outline == key;
    };
    let (middle, tail) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = key.strip_prefix(head).and_then(|it| it.strip_suffix(tail));
    let mut texts = middle.split('*');
    inner
        .and_then(|inner| texts.try_fold(inner, |rest, text| Some(rest.split_once(text)?.1)))
        .is_some()
}

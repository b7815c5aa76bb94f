//! The rows that describe a program. They have no record, and never expire. `docs/design/how-it-works.md` has their format.

use std::collections::{BTreeMap, BTreeSet};

use super::keys::{Row, list_all};
use crate::database::statements::KEEP_ROW;
use crate::database::{DatabaseError, Session};
use crate::node::OUTLINES;
use crate::registry::{self, Registered};

const LIVE: &str = "outline live";
const REMOVED: &str = "outline removed";

/// The new owner of each key.
pub(super) type Changes = BTreeMap<String, &'static str>;

/// The libraries and the binary that have a function with records in a table.
pub(super) type Units = BTreeSet<String>;

/// A function's row.
pub(super) struct Known {
    /// See [`Registered::unit`]. It is empty before format 9, so neither version changes the other's rows.
    pub(super) unit: String,
    /// See [`Registered::id`]. Before format 9, this is the function's name.
    id: String,
    pub(super) outline: String,
    pub(super) is_removed: bool,
    pub(super) is_format_7: bool,
}

impl Known {
    pub(super) async fn list(
        session: &mut impl Session,
        prefix: &str,
    ) -> Result<Vec<Self>, DatabaseError> {
        let rows = list_all(session, &[prefix, OUTLINES].concat()).await?;
        let mut known: Vec<_> = rows.iter().filter_map(Self::read).collect();
        // Nothing updates an older row, so it would keep a lost key live.
        let newer = known.iter().filter(|row| !row.unit.is_empty());
        let replaced: BTreeSet<_> = newer.map(|row| row.outline.clone()).collect();
        known.retain(|row| !row.unit.is_empty() || !replaced.contains(&row.outline));
        Ok(known)
    }

    fn read(row: &Row) -> Option<Self> {
        let (function, outline) = row.rest.split_once(" = ")?;
        let has_unit = |(unit, _): &(&str, &str)| unit.ends_with("+lib") || unit.ends_with("+bin");
        let with_unit = function.split_once(' ').filter(has_unit);
        let (unit, id) = with_unit.unwrap_or(("", function));
        Some(Self {
            unit: unit.to_owned(),
            id: id.to_owned(),
            outline: outline.to_owned(),
            is_removed: row.owner.starts_with(REMOVED),
            is_format_7: row.owner == "outline",
        })
    }

    pub(super) fn is_of(&self, function: &Registered) -> bool {
        match &*self.unit {
            "" => self.id == function.name,
            _ => self.id == function.id(),
        }
    }

    /// Whether the row is this program's. Other services can share the table and the prefix.
    pub(super) fn belongs_to(&self, units: &Units) -> bool {
        units.contains(&self.unit) || registry::functions().any(|it| self.is_of(it))
    }

    /// Whether the previous build of one of these units had the row's key.
    pub(super) fn is_live_in(&self, units: &Units) -> bool {
        !self.is_removed && units.contains(&self.unit)
    }
}

/// Returns the functions' rows that are missing or out of date.
pub(super) fn changes(prefix: &str, units: &Units, known: &[Known]) -> Changes {
    let key =
        |unit: &str, id: &str, outline: &str| format!("{prefix}{OUTLINES}{unit} {id} = {outline}");
    let live = |it: &Registered| (key(&it.unit(), &it.id(), it.outline), LIVE);
    let mut changes: Changes = registry::functions().map(live).collect();
    for row in known.iter().filter(|row| row.is_live_in(units)) {
        let key = key(&row.unit, &row.id, &row.outline);
        if changes.remove(&key).is_none() {
            changes.insert(key, REMOVED);
        }
    }
    changes
}

/// Writes the rows in the order of their keys, so that two processes cannot deadlock.
pub(super) async fn commit(
    session: &mut impl Session,
    changes: &Changes,
) -> Result<(), DatabaseError> {
    for (key, owner) in changes {
        let parameters = [key.as_bytes(), owner.as_bytes()];
        session.query(KEEP_ROW, &parameters).await?;
    }
    session.commit().await
}

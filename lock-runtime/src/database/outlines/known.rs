//! The rows that describe a program. They have no record, and say the rest in their `owner` column:
//!
//! | Key | Owner |
//! |---|---|
//! | `<prefix>lock-runtime:outline:<name> = <outline>` | `outline live <crate> <path>` |
//! | the same, once the program has lost that outline | `outline removed <crate> <path>` |
//! | the same, in format 7 | `outline`, and `outline removed` once it is lost |
//! | `lock-runtime:prefix:<prefix>` | `prefix` |
//!
//! A row is never deleted, because the function can return in a rollback and then be edited.

use std::collections::BTreeMap;
use std::time::Duration;

use super::keys::{Row, list_all};
use crate::database::{DatabaseError, Dialect, Session};
use crate::node::{OUTLINES, PREFIXES};
use crate::registry::{self, Registered};

const LIVE: &str = "outline live";
const REMOVED: &str = "outline removed";

/// A function's row.
pub(super) struct Known {
    pub(super) name: String,
    pub(super) outline: String,
    /// `None` in format 7.
    pub(super) origin: Option<Origin>,
    pub(super) is_removed: bool,
}

pub(super) struct Origin {
    krate: String,
    /// See [`Registered::path`].
    pub(super) path: String,
}

impl Known {
    pub(super) async fn list(
        session: &mut impl Session,
        prefix: &str,
    ) -> Result<Vec<Self>, DatabaseError> {
        let rows = list_all(session, &[prefix, OUTLINES].concat()).await?;
        Ok(rows.iter().filter_map(Self::read).collect())
    }

    fn read(row: &Row) -> Option<Self> {
        let (name, outline) = row.rest.split_once(" = ")?;
        let removed = row.owner.strip_prefix(REMOVED);
        let origin = removed.or(row.owner.strip_prefix(LIVE));
        let origin = origin.and_then(|text| text.trim_start().split_once(' '));
        Some(Self {
            name: name.to_owned(),
            outline: outline.to_owned(),
            origin: origin.map(|(krate, path)| Origin {
                krate: krate.to_owned(),
                path: path.to_owned(),
            }),
            is_removed: removed.is_some(),
        })
    }

    /// Whether no function of this program has its outline.
    pub(super) fn is_gone(&self) -> bool {
        registry::functions().all(|it| it.outline != self.outline)
    }

    /// Other services can share the table and the prefix. A row is this program's if it has its name or its crate.
    pub(super) fn is_of_this_program(&self) -> bool {
        let krate = match &self.origin {
            Some(origin) => Some(&*origin.krate),
            None => self.name.split_once("::").map(|(krate, _)| krate),
        };
        registry::functions().any(|it| it.name == self.name || Some(it.krate()) == krate)
    }
}

/// The rows that a comparison writes, as the owner of each key.
pub(super) struct NewRows<'a> {
    prefix: &'a str,
    owners: BTreeMap<String, String>,
}

impl<'a> NewRows<'a> {
    pub(super) fn new(prefix: &'a str) -> Self {
        let owners = BTreeMap::new();
        Self { prefix, owners }
    }

    pub(super) fn add_prefix(&mut self) {
        let key = [PREFIXES, self.prefix].concat();
        self.owners.insert(key, "prefix".to_owned());
    }

    pub(super) fn add_live(&mut self, function: &Registered) {
        let owner = format!("{LIVE} {} {}", function.krate(), function.path());
        self.add(function.name, function.outline, owner);
    }

    pub(super) fn add_removed(&mut self, row: &Known) {
        let owner = match &row.origin {
            Some(Origin { krate, path }) => format!("{REMOVED} {krate} {path}"),
            None => REMOVED.to_owned(),
        };
        self.add(&row.name, &row.outline, owner);
    }

    fn add(&mut self, name: &str, outline: &str, owner: String) {
        let key = format!("{}{OUTLINES}{name} = {outline}", self.prefix);
        self.owners.insert(key, owner);
    }

    /// Writes or extends the rows. PostgreSQL takes all of them in one round trip, and SQLite takes one at a time.
    pub(super) async fn keep(
        self,
        session: &mut impl Session,
        life: Duration,
    ) -> Result<(), DatabaseError> {
        let batches = match session.dialect() {
            Dialect::Postgres => {
                vec![(hex_list(self.owners.keys()), hex_list(self.owners.values()))]
            }
            Dialect::Sqlite => self.owners.into_iter().collect(),
        };
        let sql = &session.dialect().receipts().keep_outline;
        let millis = life.as_millis().to_string();
        for (keys, owners) in batches {
            let parameters = [keys.as_bytes(), owners.as_bytes(), millis.as_bytes()];
            session.query(sql, &parameters).await?;
        }
        Ok(())
    }
}

fn hex_list<'a>(texts: impl Iterator<Item = &'a String>) -> String {
    texts.map(hex::encode).collect::<Vec<_>>().join(",")
}

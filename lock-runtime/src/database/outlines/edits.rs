//! Finds edited result keys. A build must not gain a key while it loses one that has records, unless that one is retired.
//!
//! The table learns of a removal only when a build without that function starts. Until then, a new function looks like
//! an edit of the removed one. So a removal goes unnoticed if a tenant's database was idle, if the function was the
//! last one of its library or binary, or if an old replica was the last to start, which counts as a rollback.
//!
//! After a rollback to a retired key that has no records, that function's calls get `TransactionRefused`. Records that
//! also fit the newer key do not count. Deploying the later build again fixes that. So does retiring the newer key, but
//! retries of that key's payments then pay again.

use std::collections::BTreeSet;

use super::keys::{fits, sample};
use super::known::Known;
use super::program::{Program, Refusal};
use crate::database::{DatabaseError, Session};
use crate::key::retired::retired_form;
use crate::registry::{self, Registered};
use crate::telemetry::log;
use crate::util::fmt::{Escaped, shortened};

/// A function whose key has no live row.
struct Gained {
    function: &'static Registered,
    has_row: bool,
    has_records: bool,
}

/// A build that has gained some keys, and has lost others that have records.
#[derive(Clone, Copy, Debug)]
struct Edit {
    /// Whether a gained key has no row. Otherwise, this build has started before.
    has_new_key: bool,
    /// Whether a lost key belongs to a function that has not gained one.
    has_removed_function: bool,
}

impl Edit {
    fn stops_startup(self) -> bool {
        self.has_new_key
    }

    /// Decides about one function that has gained a key. `has_records` describes that key.
    fn fails_calls(self, has_lost_own_key: bool, has_records: bool) -> bool {
        match (self.has_new_key, self.has_removed_function) {
            // Any function that has gained a key may replace the one that is gone.
            (true, true) => true,
            (true, false) => has_lost_own_key,
            // If the returning key has records, it was retired, and the two keys are different work.
            (false, _) => has_lost_own_key && !has_records,
        }
    }
}

impl Program<'_> {
    pub(super) async fn check_keys(
        &self,
        session: &mut impl Session,
        known: &[Known],
    ) -> Result<Option<Refusal>, DatabaseError> {
        let (prefix, retired) = (&self.context.prefix, self.retired);
        let is_retired = |outline: &str| retired.contains(&retired_form(outline));
        if let Some(key) = self.outlines.iter().find(|it| is_retired(it)) {
            log!(
                warn,
                key,
                "a retired key is in use, so an edit of it would go unnoticed"
            );
        }

        let gained = self.gained(session, known).await?;
        if gained.is_empty() {
            return Ok(None);
        }

        // Even a function that has left for a while must return with its key.
        let is_edited = |row: &Known| gained.iter().any(|it| row.is_of(it.function));
        let is_lost = |row: &&Known| {
            !self.outlines.contains(&*row.outline)
                && (row.is_live_in(&self.units) || is_edited(row))
        };
        let mut lost = Vec::new();
        for row in known.iter().filter(is_lost) {
            let found = sample(session, prefix, &row.outline).await?;
            lost.extend((found.may_have_records() && !is_retired(&row.outline)).then_some(row));
        }
        if lost.is_empty() {
            return Ok(None);
        }

        let reason = self.explain_edit(&lost, &gained);
        let edit = Edit {
            has_new_key: gained.iter().any(|it| !it.has_row),
            has_removed_function: lost.iter().any(|row| !is_edited(row)),
        };
        if !edit.stops_startup() {
            log!(
                warn,
                reason,
                "this build starts only because it has started before"
            );
        }

        let fails = |it: &&Gained| {
            let has_lost_own_key = lost.iter().any(|row| row.is_of(it.function));
            edit.fails_calls(has_lost_own_key, it.has_records)
        };
        let failing = gained.iter().filter(fails);
        let outlines: BTreeSet<_> = failing.map(|it| it.function.outline).collect();
        Ok((!outlines.is_empty()).then_some(Refusal {
            outlines,
            reason,
            stops_startup: edit.stops_startup(),
        }))
    }

    async fn gained(
        &self,
        session: &mut impl Session,
        known: &[Known],
    ) -> Result<Vec<Gained>, DatabaseError> {
        let mut all = self.outlines.clone();
        all.extend(known.iter().map(|row| &*row.outline));
        let mut gained = Vec::new();
        for function in registry::functions() {
            let mut rows = known.iter().filter(|row| row.outline == function.outline);
            if rows.clone().any(|row| !row.is_removed) {
                continue;
            }

            // Only a record that fits no other outline shows that this one has been in use.
            let is_own = |key: &String| all.iter().filter(|it| fits(it, key)).count() == 1;
            let found = sample(session, &self.context.prefix, function.outline).await?;
            let (has_row, has_records) = (rows.next().is_some(), found.keys.iter().any(is_own));
            // A key with records but no row is already deployed, by a build that could not write the row.
            if has_row || !has_records {
                gained.push(Gained {
                    function,
                    has_row,
                    has_records,
                });
            }
        }
        Ok(gained)
    }

    fn explain_edit(&self, lost: &[&Known], gained: &[Gained]) -> String {
        let mut retired = self.retired.clone();
        retired.retain(|key| self.outlines.iter().all(|it| retired_form(it) != *key));
        retired.extend(lost.iter().map(|row| retired_form(&row.outline)));
        let retired = Vec::from_iter(retired).join(",");
        let setting = if self.context.risks.accepted.reads_variables {
            format!("set LOCK_RETIRED_KEYS={retired}")
        } else {
            format!("call `.retired_keys(\"{retired}\")`")
        };
        format!(
            "this build has lost the key {}, which has records, and has gained {}. If that is an edit or its rollback, restore \
             the key, or finished work is done again. If the old work has ended for good, or on a developer's machine, {setting}",
            list(lost.iter().map(|row| &*row.outline).collect()),
            list(gained.iter().map(|it| it.function.outline).collect())
        )
    }
}

fn list(outlines: BTreeSet<&str>) -> String {
    let quoted: Vec<_> = outlines.into_iter().map(|it| format!("`{it}`")).collect();
    Escaped(&shortened(&quoted.join(", "))).to_string()
}

#[cfg(test)]
mod tests {
    use super::Edit;

    #[test]
    fn each_kind_of_edit_fails_the_right_calls() {
        // Whether a function has lost its own key, and whether its gained key has records.
        let functions = [(true, false), (true, true), (false, false), (false, true)];
        for (has_new_key, has_removed_function, stops_startup, failures) in [
            (true, true, true, [true, true, true, true]),
            (true, false, true, [true, true, false, false]),
            (false, true, false, [true, false, false, false]),
            (false, false, false, [true, false, false, false]),
        ] {
            let edit = Edit {
                has_new_key,
                has_removed_function,
            };
            assert_eq!(edit.stops_startup(), stops_startup, "{edit:?}");

            let fails = |(has_lost, has_records)| edit.fails_calls(has_lost, has_records);
            assert_eq!(functions.map(fails), failures, "{edit:?}");
        }
    }
}

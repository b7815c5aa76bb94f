//! Finds edited result keys. An edit is a new outline, without a live row or a record of its own, while an outline that has
//! records has vanished from the program.

use std::sync::Arc;

use super::keys::{fits, sample};
use super::known::Known;
use super::program::{Program, Refusals};
use crate::database::{DatabaseError, Session};
use crate::registry::{self, Records, Registered};
use crate::util::fmt::Escaped;

/// A function whose outline has no live row.
struct Appeared {
    function: &'static Registered,
    /// Whether it can be another function that was renamed or moved.
    may_be_renamed: bool,
}

impl Appeared {
    /// Whether this may be the function of `row` after an edit.
    fn may_replace(&self, row: &Known) -> bool {
        let function = self.function;
        let has_name = row.name == function.name;
        match &row.origin {
            // A `name` states which work a function does.
            _ if function.is_named => has_name,
            // Format 7 has recorded neither idle functions nor removals, so a missing row proves nothing. It has no
            // row for a function without `transaction`.
            None => has_name && function.records == Records::InTransaction,
            Some(_) if self.may_be_renamed && !row.is_removed => row.is_of_this_program(),
            // The methods of several types can have the same default name.
            Some(origin) => has_name && origin.path == function.path(),
        }
    }
}

impl Program<'_> {
    pub(super) async fn find_edits(
        self,
        session: &mut impl Session,
        known: &[Known],
    ) -> Result<Refusals, DatabaseError> {
        let prefix = &*self.quorum.prefix;
        let appeared = self.appeared(known);
        let mut vanished = Vec::new();
        for row in known {
            if appeared.iter().any(|it| it.may_replace(row))
                && row.is_gone()
                && sample(session, prefix, &row.outline)
                    .await?
                    .may_have_records()
            {
                vanished.push(row);
            }
        }

        let mut refusals = Refusals::default();
        for new in &appeared {
            let Registered { name, outline, .. } = *new.function;
            // If a function of its own name replaces an outline, no other function is suspected.
            let is_free = |row: &Known| {
                let is_heir = |it: &Appeared| it.function.name == row.name && it.may_replace(row);
                row.name == name || !appeared.iter().any(is_heir)
            };
            let candidates = vanished
                .iter()
                .filter(|row| new.may_replace(row) && is_free(row));
            let Some(old) = candidates.max_by_key(|row| row.name == name) else {
                continue;
            };

            // A record that fits only the new outline shows that it is already deployed.
            let is_of_another = |key: &String| {
                let mut others = registry::functions().filter(|it| it.outline != outline);
                others.any(|it| fits(it.outline, key))
                    || vanished.iter().any(|row| fits(&row.outline, key))
            };
            let found = sample(session, prefix, outline).await?;
            if found.keys.iter().all(is_of_another) {
                refusals.0.insert(outline, explain(old, new.function));
            }
        }
        Ok(refusals)
    }

    fn appeared(self, known: &[Known]) -> Vec<Appeared> {
        let appeared = |function: &'static Registered| {
            let mut rows = known.iter().filter(|row| row.outline == function.outline);
            let has_live_row = rows.clone().any(|row| !row.is_removed);
            // A removed outline returns in a rollback, together with the loss of newer functions.
            let may_be_renamed = self.is_whole() && rows.next().is_none();
            (!has_live_row).then_some(Appeared {
                function,
                may_be_renamed,
            })
        };
        self.functions().filter_map(appeared).collect()
    }
}

fn explain(old: &Known, new: &Registered) -> Arc<str> {
    let (name, was, is) = (new.name, Escaped(&old.outline), Escaped(new.outline));
    let change = if old.name == name {
        format!("the key of `{name}` was `{was}` and is now `{is}`, so finished work would")
    } else {
        let old = Escaped(&old.name);
        format!(
            "`{old}` with the key `{was}` is gone and `{name}` with `{is}` is new, so finished work may"
        )
    };
    format!(
        "{change} be done again; restore the old key. If this is deliberately a new kind of work, give the function a new \
         `name`. On a developer's machine, use another database"
    )
    .into()
}

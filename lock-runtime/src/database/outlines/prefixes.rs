//! Finds a changed prefix. That is one without any row or record of this program, while another prefix has its records.

use std::collections::BTreeSet;

use super::keys::{Sample, list_all, sample};
use super::known::{Changes, Known};
use super::program::{Program, Refusal};
use crate::database::{DatabaseError, Session};
use crate::node::PREFIXES;
use crate::node::risks::Risk;
use crate::registry;
use crate::util::fmt::Escaped;

impl Program<'_> {
    /// `known` has the rows under the manager's prefix. The prefix's own row is added to `changes` if it needs writing.
    pub(super) async fn check_prefix(
        &self,
        session: &mut impl Session,
        known: &[Known],
        changes: &mut Changes,
    ) -> Result<Option<Refusal>, DatabaseError> {
        let own = &*self.context.prefix;
        let rows = list_all(session, PREFIXES).await?;
        let listed: BTreeSet<&str> = rows.iter().map(|row| &*row.rest).collect();
        if !listed.contains(own) || !changes.is_empty() {
            changes.insert([PREFIXES, own].concat(), "prefix");
        }

        // A tenant's manager writes rows without listing its prefix. Format 7 lists no prefix at all.
        let is_of_process = |prefix: &str, row: &Known| {
            (listed.contains(prefix) || row.is_format_7) && row.belongs_to(&self.units)
        };
        // A binary for migrations has only the library's functions, so its start says nothing about the others.
        let has_started = |unit: &String| {
            let mut rows = known.iter().filter(|row| is_of_process(own, row));
            rows.any(|row| row.unit.is_empty() || row.unit == *unit)
        };
        if self.context.risks.accepted.contains(Risk::NewPrefix)
            || self.units.iter().all(has_started)
        {
            return Ok(None);
        }

        // The records of a function with `manager` do not show which prefix the process had.
        let functions = registry::functions().filter(|it| !it.has_manager);
        let outlines: BTreeSet<_> = functions.map(|it| it.outline).collect();
        for outline in &outlines {
            let found = sample_directly_under(session, own, outline, &listed).await?;
            if found.may_have_records() {
                return Ok(None);
            }
        }

        for other in listed.iter().chain(&[""]).filter(|other| **other != own) {
            for row in Known::list(session, other).await? {
                if is_of_process(other, &row) && outlines.contains(&*row.outline) {
                    let found = sample_directly_under(session, other, &row.outline, &listed);
                    if !found.await?.keys.is_empty() {
                        return Ok(Some(self.refuse_prefix(other)));
                    }
                }
            }
        }
        Ok(None)
    }

    fn refuse_prefix(&self, other: &str) -> Refusal {
        let accepted = &self.context.risks.accepted;
        let restore = if other.is_empty() {
            let setting = accepted.with([Risk::NoPrefix]).setting();
            format!("remove the prefix and start with {setting}")
        } else {
            "restore the old prefix".to_owned()
        };
        let reason = format!(
            "the table has this program's records under the prefix `{}`, and none under `{}`. If the prefix has changed, \
             {restore}, or finished work is done again. For a deliberate second prefix, as for a tenant, staging or tests, \
             start once with {}, and remove `new-prefix` after the first payment or job, because it turns this check off",
            Escaped(other),
            Escaped(&self.context.prefix),
            accepted.with([Risk::NewPrefix]).setting()
        );
        Refusal {
            outlines: self.outlines.clone(),
            reason,
            stops_startup: true,
        }
    }
}

/// Like [`sample`], but leaves out the records of a longer prefix that begins with this one.
async fn sample_directly_under(
    session: &mut impl Session,
    prefix: &str,
    outline: &str,
    listed: &BTreeSet<&str>,
) -> Result<Sample, DatabaseError> {
    let mut found = sample(session, prefix, outline).await?;
    found.keys.retain(|key| {
        let mut rests = listed.iter().filter_map(|it| it.strip_prefix(prefix));
        rests.all(|rest| rest.is_empty() || !key.starts_with(rest))
    });
    Ok(found)
}

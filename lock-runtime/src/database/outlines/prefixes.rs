//! Finds a changed prefix. That is one without any row or record of this program, while another prefix has its records.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::keys::{Sample, list_all, sample};
use super::known::Known;
use super::program::Program;
use crate::database::{DatabaseError, Session};
use crate::node::PREFIXES;
use crate::node::risks::Risk;
use crate::registry::{self, Registered};
use crate::util::fmt::Escaped;

impl Program<'_> {
    /// Returns the reason for a refusal. `known` has the rows under the manager's prefix.
    pub(super) async fn find_changed_prefix(
        self,
        session: &mut impl Session,
        known: &[Known],
    ) -> Result<Option<Arc<str>>, DatabaseError> {
        // A function with `manager` may have used this prefix while the process had another.
        let shows_prefix = |row: &Known| {
            let is_apart = |it: &Registered| it.has_manager && it.outline == row.outline;
            row.is_of_this_program() && !registry::functions().any(is_apart)
        };
        if !self.has_own_prefix
            || self.quorum.risks.accepted.contains(Risk::NewPrefix)
            || known.iter().any(shows_prefix)
        {
            return Ok(None);
        }

        let own = &*self.quorum.prefix;
        let rows = list_all(session, PREFIXES).await?;
        let listed: BTreeSet<&str> = rows.iter().map(|row| &*row.rest).collect();
        for outline in self.outlines() {
            let found = sample_directly_under(session, own, outline, &listed).await?;
            if found.may_have_records() {
                return Ok(None);
            }
        }

        // Earlier formats list no prefix, so the empty one is the only one of theirs that can be searched.
        let others: BTreeSet<&str> = listed.iter().copied().chain([""]).collect();
        for other in others.into_iter().filter(|other| *other != own) {
            let known = Known::list(session, other).await?;
            for outline in self.outlines_under(&known, listed.contains(other)) {
                let found = sample_directly_under(session, other, outline, &listed).await?;
                if !found.keys.is_empty() {
                    return Ok(Some(self.explain(other)));
                }
            }
        }
        Ok(None)
    }

    fn outlines(self) -> BTreeSet<&'static str> {
        self.functions().map(|function| function.outline).collect()
    }

    /// Returns the outlines whose records under another prefix would be this program's, given that prefix's rows.
    fn outlines_under(self, known: &[Known], is_listed: bool) -> BTreeSet<&'static str> {
        // Only a manager that is not the process's, as in a test, writes such rows without listing its prefix.
        if !is_listed && known.iter().any(|row| row.origin.is_some()) {
            return BTreeSet::new();
        }
        let mut outlines = self.outlines();
        // Before format 7, no row says whose records they are.
        if !known.is_empty() {
            let is_own = |outline: &&str| {
                let mut rows = known.iter().filter(|row| row.outline == *outline);
                rows.any(Known::is_of_this_program)
            };
            outlines.retain(is_own);
        }
        outlines
    }

    fn explain(self, old: &str) -> Arc<str> {
        let accepted = &self.quorum.risks.accepted;
        let restore = if old.is_empty() {
            let setting = accepted.with([Risk::NoPrefix]).setting();
            format!("remove the prefix, and accept that with {setting}")
        } else {
            "restore the old prefix".to_owned()
        };
        format!(
            "the prefix was `{}` and is now `{}`, so finished work would be done again; {restore}. For a deliberate second \
             prefix, as for a tenant, staging or tests, start once with {}, and remove `new-prefix` after the first payment or job, because it turns this check off",
            Escaped(old),
            Escaped(&self.quorum.prefix),
            accepted.with([Risk::NewPrefix]).setting()
        )
        .into()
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

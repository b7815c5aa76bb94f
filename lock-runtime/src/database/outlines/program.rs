//! Compares a program's functions with the table, and records them there.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::known::{Known, NewRows};
use crate::database::failure::Cause;
use crate::database::{DatabaseError, Session};
use crate::quorum::Quorum;
use crate::registry::{self, Registered};

/// The functions that are compared together, and the manager that they use.
#[derive(Clone, Copy)]
pub(super) struct Program<'a> {
    pub(super) quorum: &'a Quorum,
    /// The name of a function with `manager = …`. The others may use another prefix, so it is compared without them.
    pub(super) only: Option<&'static str>,
    /// Whether the manager's prefix is that of the process, and not a tenant's or a test's.
    pub(super) has_own_prefix: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// A refusal stops the whole program, which therefore writes nothing.
    Startup,
    /// The functions that are not refused keep working.
    Call,
}

/// The reason for each refused outline.
#[derive(Default)]
pub(super) struct Refusals(pub(super) BTreeMap<&'static str, Arc<str>>);

impl Refusals {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn outcome(&self, outline: &str) -> Result<(), Arc<str>> {
        self.0.get(outline).cloned().map_or(Ok(()), Err)
    }

    pub(super) fn summary(&self) -> String {
        let reasons: BTreeSet<&str> = self.0.values().map(|reason| &**reason).collect();
        reasons.into_iter().collect::<Vec<_>>().join(". Also, ")
    }
}

impl<'a> Program<'a> {
    pub(super) fn at_startup(quorum: &'a Quorum) -> Self {
        Self {
            quorum,
            only: None,
            has_own_prefix: !quorum.risks.is_for_tests,
        }
    }

    pub(super) fn of_call(quorum: &'a Quorum, function: &Registered) -> Self {
        let is_of_process = quorum.is_of_process.load(Ordering::Relaxed) && !function.has_manager;
        Self {
            quorum,
            only: function.has_manager.then_some(function.name),
            has_own_prefix: is_of_process && !quorum.risks.is_for_tests,
        }
    }

    /// Returns everything besides the table on which a comparison depends.
    pub(super) fn identity(self) -> impl Hash + 'a {
        let quorum = self.quorum;
        (
            &quorum.prefix,
            quorum.risks.is_for_tests,
            self.only,
            self.has_own_prefix,
        )
    }

    pub(super) fn functions(self) -> impl Iterator<Item = &'static Registered> {
        registry::functions().filter(move |it| it.has_manager.then_some(it.name) == self.only)
    }

    /// Whether a function that is missing here has left the program. Each test binary has other functions.
    pub(super) fn is_whole(self) -> bool {
        self.only.is_none() && !self.quorum.risks.is_for_tests
    }

    /// Runs in a transaction of its own, and keeps the rows of the accepted functions for `life`.
    pub(super) async fn compare(
        self,
        session: &mut impl Session,
        stage: Stage,
        life: Duration,
    ) -> Result<Refusals, DatabaseError> {
        let begin = session.dialect().statements(1).begin_sweep;
        session.begin(begin).await?;
        let known = Known::list(session, &self.quorum.prefix).await?;

        if let Some(reason) = self.find_changed_prefix(session, &known).await? {
            session.rollback().await?;
            let refusal = |it: &Registered| (it.outline, Arc::clone(&reason));
            return Ok(Refusals(self.functions().map(refusal).collect()));
        }

        let refusals = self.find_edits(session, &known).await?;
        if stage == Stage::Startup && !refusals.is_empty() {
            session.rollback().await?;
            return Ok(refusals);
        }

        let rows = self.new_rows(&known, &refusals);
        match rows.keep(session, life).await {
            Ok(()) => session.commit().await?,
            // Another process is writing the same rows, and has stalled.
            Err(error) if Cause::of(&error) == Cause::Locked => session.rollback().await?,
            Err(error) => return Err(error),
        }
        Ok(refusals)
    }

    fn new_rows(self, known: &[Known], refusals: &Refusals) -> NewRows<'a> {
        let mut rows = NewRows::new(&self.quorum.prefix);
        if self.has_own_prefix {
            rows.add_prefix();
        }
        for function in self.functions() {
            if refusals.outcome(function.outline).is_ok() {
                rows.add_live(function);
            }
        }
        if self.is_whole() && refusals.is_empty() {
            let has_vanished =
                |row: &&Known| !row.is_removed && row.is_gone() && row.is_of_this_program();
            for row in known.iter().filter(has_vanished) {
                rows.add_removed(row);
            }
        }
        rows
    }
}

//! Compares a program's functions with the table, and records them there.

use std::collections::BTreeSet;

use super::known::{self, Changes, Known, Units};
use crate::context::Context;
use crate::database::failure::Cause;
use crate::database::retry::TableLock;
use crate::database::{DatabaseError, Session};
use crate::key::retired::RetiredKeys;
use crate::registry::{self, Registered};
use crate::telemetry::log;

#[derive(Debug)]
pub(super) struct Refusal {
    /// The outlines of the functions whose calls fail.
    pub(super) outlines: BTreeSet<&'static str>,
    pub(super) reason: String,
    pub(super) stops_startup: bool,
}

pub(super) enum Compared {
    Done(Option<Refusal>),
    /// Nothing is refused, but the keys are not recorded, because the whole table is locked against writes. The
    /// transaction still needs its rollback.
    TableLocked(DatabaseError),
}

/// The functions that write records to a table, and the manager with which they are checked.
pub(super) struct Program<'a> {
    pub(super) context: &'a Context,
    pub(super) retired: &'a RetiredKeys,
    pub(super) outlines: BTreeSet<&'static str>,
    pub(super) units: Units,
}

/// Runs in a transaction of its own, and updates the rows unless it refuses something.
pub(super) async fn compare(
    session: &mut impl Session,
    context: &Context,
    retired: &RetiredKeys,
    with_prefix: bool,
) -> Result<Compared, DatabaseError> {
    let program = Program {
        context,
        retired,
        outlines: registry::functions().map(|it| it.outline).collect(),
        units: registry::functions().map(Registered::unit).collect(),
    };
    if program.outlines.is_empty() {
        return Ok(Compared::Done(None));
    }

    let begin = session.dialect().statements(1).begin_sweep;
    session.begin(begin).await?;
    let known = Known::list(session, &context.prefix).await?;
    let mut changes = known::changes(&context.prefix, &program.units, &known);
    let mut refusal = None;
    if with_prefix {
        refusal = program.check_prefix(session, &known, &mut changes).await?;
    }
    if refusal.is_none() {
        refusal = program.check_keys(session, &known).await?;
    }

    if refusal.is_some() {
        session.rollback().await?;
        return Ok(Compared::Done(refusal));
    }
    Ok(record(session, &changes).await)
}

/// A locked table stops the payments too, so they can wait for it. Any other failure, such as a locked row, need not
/// affect them, and only causes a warning.
async fn record(session: &mut impl Session, changes: &Changes) -> Compared {
    let table_lock = if changes.is_empty() {
        Ok(())
    } else {
        TableLock::Suspected.check(session).await
    };
    let written = match table_lock {
        Ok(()) => known::commit(session, changes).await,
        Err(error) if Cause::of(&error) == Cause::Locked => return Compared::TableLocked(error),
        Err(error) => Err(error),
    };

    if let Err(error) = written {
        drop(session.rollback().await);
        log!(warn, %error, "cannot record this build's keys, so an edit of a new one would go unnoticed");
    }
    Compared::Done(None)
}

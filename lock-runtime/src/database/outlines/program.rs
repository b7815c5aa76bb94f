//! Compares a program's functions with the table, and records them there.

use std::collections::BTreeSet;

use super::known::{self, Known, Units};
use crate::database::{DatabaseError, Session};
use crate::quorum::Quorum;
use crate::registry::{self, Registered};
use crate::telemetry::log;

#[derive(Debug)]
pub(super) struct Refusal {
    /// The outlines of the functions whose calls fail.
    pub(super) outlines: BTreeSet<&'static str>,
    pub(super) reason: String,
    pub(super) stops_startup: bool,
}

/// The functions that write records to a table, and the manager with which they are checked.
pub(super) struct Program<'a> {
    pub(super) quorum: &'a Quorum,
    pub(super) outlines: BTreeSet<&'static str>,
    pub(super) units: Units,
}

/// Runs in a transaction of its own, and updates the rows unless it refuses something.
pub(super) async fn compare(
    session: &mut impl Session,
    quorum: &Quorum,
    with_prefix: bool,
) -> Result<Option<Refusal>, DatabaseError> {
    let program = Program {
        quorum,
        outlines: registry::functions().map(|it| it.outline).collect(),
        units: registry::functions().map(Registered::unit).collect(),
    };
    if program.outlines.is_empty() {
        return Ok(None);
    }

    let begin = session.dialect().statements(1).begin_sweep;
    session.begin(begin).await?;
    let known = Known::list(session, &quorum.prefix).await?;
    let mut changes = known::changes(&quorum.prefix, &program.units, &known);
    let mut refusal = None;
    if with_prefix {
        refusal = program.check_prefix(session, &known, &mut changes).await?;
    }
    if refusal.is_none() {
        refusal = program.check_keys(session, &known).await?;
    }

    if refusal.is_some() {
        session.rollback().await?;
    } else if let Err(error) = known::commit(session, &changes).await {
        drop(session.rollback().await);
        log!(warn, %error, "cannot record this build's keys, so an edit of a new one would go unnoticed");
    }
    Ok(refusal)
}

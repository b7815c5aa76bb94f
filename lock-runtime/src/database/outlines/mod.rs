//! Refuses a program that would not find its idempotency records, because a result key or the prefix was edited.
//!
//! The table has [a row](known) for each function, with the *outline* of its result key, and one for each prefix.
//! [`Program::compare`] checks all functions against them, for [edited keys](edits) and [a changed prefix](prefixes). This
//! file decides when that happens: in `create_table`, and in a call whose table was not compared in the last hour.

mod edits;
mod keys;
mod known;
mod prefixes;
mod program;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::failure::{Cause, refused};
use super::limits::RowWait;
use super::retry::TableLock;
use super::tries::FirstStatements;
use super::{DatabaseError, Session, receipt};
use crate::error::LockError;
use crate::options::LockOptions;
use crate::quorum::Quorum;
use crate::util::mutex::Locked;
use program::{Program, Refusals, Stage};

/// How long this process trusts an acceptance. A row outlives its function's records by more than this.
const RECHECK_INTERVAL: Duration = Duration::from_secs(3600);

/// How long this process repeats a refusal without comparing again.
const REFUSAL_INTERVAL: Duration = Duration::from_secs(5);

/// How long a row lasts at least. Only a call knows how long its record is kept, and this covers a yearly job.
const MIN_ROW_LIFE: Duration = Duration::from_secs(800 * 24 * 3600);

const MAX_VERDICTS: usize = 65_536;

/// The latest comparisons, by a hash of their program, pool and table.
static VERDICTS: Mutex<BTreeMap<u64, Verdict>> = Mutex::new(BTreeMap::new());

struct Verdict {
    at: Instant,
    /// How long the rows were kept for.
    life: Duration,
    refusals: Refusals,
}

/// `table` is the table's id, which differs between schemas.
fn verdict_id(program: Program<'_>, pool: Option<usize>, table: &[u8]) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((program.identity(), pool, table))
}

fn remember(id: u64, quorum: &Quorum, life: Duration, refusals: Refusals) {
    let at = quorum.runtime.now();
    let mut verdicts = VERDICTS.locked();
    if verdicts.len() >= MAX_VERDICTS {
        verdicts.clear();
    }
    verdicts.insert(id, Verdict { at, life, refusals });
}

/// Compares the functions that use the process's manager, and returns a refusal as an error.
pub(crate) async fn compare_at_startup(
    session: &mut impl Session,
    quorum: &Quorum,
    pool: Option<usize>,
) -> Result<(), DatabaseError> {
    let program = Program::at_startup(quorum);
    if program.functions().next().is_none() {
        return Ok(());
    }

    let compared = async {
        let table = session.query(session.dialect().table_id(), &[]).await?;
        let refusals = program
            .compare(session, Stage::Startup, MIN_ROW_LIFE)
            .await?;
        Ok::<_, DatabaseError>((table.unwrap_or_default(), refusals))
    };
    let (table, refusals) = match compared.await {
        Ok(compared) => compared,
        Err(error) if Cause::of(&error) == Cause::Down => return Err(error),
        // This user may be one for migrations, which cannot write rows. The first call compares instead.
        Err(_) => {
            drop(session.rollback().await);
            return Ok(());
        }
    };

    if refusals.is_empty() {
        remember(
            verdict_id(program, pool, &table),
            quorum,
            MIN_ROW_LIFE,
            refusals,
        );
        return Ok(());
    }
    // 55000 is `object_not_in_prerequisite_state`.
    Err(DatabaseError::new(Some("55000"), refusals.summary()))
}

/// A comparison that a call needs before its body may run.
pub(super) struct Comparison<'a> {
    program: Program<'a>,
    options: &'a LockOptions,
    outline: &'static str,
    life: Duration,
    id: u64,
}

impl<'a> Comparison<'a> {
    /// Returns `None` if the call's function takes no part, or was accepted recently.
    pub(super) fn if_due(
        quorum: &'a Quorum,
        options: &'a LockOptions,
        pool: Option<usize>,
        table: &[u8],
    ) -> Option<Self> {
        let function = options.registered.filter(|it| it.uses_table())?;
        let program = Program::of_call(quorum, function);
        let comparison = Self {
            program,
            options,
            outline: function.outline,
            life: receipt::ttl(options).max(MIN_ROW_LIFE),
            id: verdict_id(program, pool, table),
        };
        (comparison.recent() != Some(Ok(()))).then_some(comparison)
    }

    /// Returns the latest outcome for this function, unless that is too old.
    fn recent(&self) -> Option<Result<(), Arc<str>>> {
        let verdicts = VERDICTS.locked();
        let verdict = verdicts.get(&self.id)?;
        let outcome = verdict.refusals.outcome(self.outline);
        let interval = match outcome {
            Ok(()) => RECHECK_INTERVAL,
            Err(_) => REFUSAL_INTERVAL,
        };
        let is_recent = self.program.quorum.runtime.since(verdict.at) < interval;
        (is_recent && verdict.life >= self.life).then_some(outcome)
    }

    /// Runs in a short transaction of its own, so that no call waits for another's body.
    pub(super) async fn run(
        &self,
        session: &mut impl Session,
    ) -> Result<Result<(), LockError>, DatabaseError> {
        let outcome = if let Some(outcome) = self.recent() {
            outcome
        } else {
            let refusals = self
                .program
                .compare(session, Stage::Call, self.life)
                .await?;
            let outcome = refusals.outcome(self.outline);
            remember(self.id, self.program.quorum, self.life, refusals);
            outcome
        };
        Ok(outcome.map_err(|reason| refused(self.options.first_key(), reason)))
    }
}

impl FirstStatements for Comparison<'_> {
    type Found = Result<(), LockError>;

    async fn attempt(
        &self,
        session: &mut impl Session,
        _: &mut TableLock,
        _: RowWait,
    ) -> Result<Self::Found, DatabaseError> {
        self.run(session).await
    }
}

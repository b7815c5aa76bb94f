//! Claims a call's rows in `lock_claims_v1`, and verifies before the commit that the call still owns them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::{DatabaseError, Dialect, Session, receipt};
use crate::lease::LeaseInner;
use crate::lease::nesting::exclusive_chain;
use crate::telemetry::{CALL_LINES, log};
use crate::token::LockOwner;
use crate::util::random::random;

/// The average number of claimed rows per sweep of expired rows. One sweep deletes up to four times as many.
const CLAIMS_PER_SWEEP: usize = 64;

/// The longest timeout that PostgreSQL accepts.
const MAX_TIMEOUT_MILLIS: u128 = (1 << 31) - 1;

#[derive(Debug)]
pub(crate) struct Rows {
    /// The prefixed keys of the rows to claim and then to end, in the order in which they are locked.
    keys: BTreeSet<Arc<str>>,
    /// The call's own first key, whose row stores the idempotency record.
    own_key: Arc<str>,
    owner: LockOwner,
    /// How long the call's idempotency record will be kept.
    record_ttl: Duration,
    /// The id of the table in which the rows were claimed.
    table: Vec<u8>,
}

/// The reason a claim is no longer valid after the body has run.
#[derive(Clone, Copy, Debug)]
pub(super) enum ClaimError {
    /// In PostgreSQL, a row has another owner or a new result, or is missing.
    Lost,
    /// `lock_claims_v1` now resolves to a different table, for example because the body changed `search_path`.
    OtherTable,
    /// The body has ended the transaction, or has reset its settings. In SQLite, this is inferred from a row that is
    /// missing or has another owner.
    Ended,
}

fn prefixed_keys(lease: &LeaseInner) -> impl Iterator<Item = Arc<str>> {
    let keys = lease.plan.lock.keys.iter();
    keys.map(|key| key.prefixed(&lease.context().prefix))
}

impl Rows {
    /// Collects the keys of the lease and its enclosing locks, except semaphores, and generates a new owner token.
    pub(super) fn of(lease: &LeaseInner) -> Result<Self, DatabaseError> {
        let failed =
            |error| DatabaseError::new(None, format!("cannot create a random owner: {error}"));
        Ok(Self {
            keys: exclusive_chain(lease).flat_map(prefixed_keys).collect(),
            own_key: lease.key().prefixed(&lease.context().prefix),
            owner: lease.context().new_owner().map_err(failed)?,
            record_ttl: receipt::ttl(&lease.plan),
            table: Vec::new(),
        })
    }

    pub(super) fn owner(&self) -> &[u8] {
        &self.owner.0
    }

    pub(super) fn count(&self) -> usize {
        self.keys.len()
    }

    /// Writes this call's owner token to all rows. Returns `<now in ms> <remaining ms> <record>`, or `<now in ms> -`
    /// without an unexpired idempotency record.
    ///
    /// Pass `idle_timeout` if the body will continue this PostgreSQL transaction. The server ends the transaction if
    /// it is idle for that long.
    pub(super) async fn claim(
        &mut self,
        session: &mut impl Session,
        idle_timeout: Option<Duration>,
    ) -> Result<Vec<u8>, DatabaseError> {
        let dialect = session.dialect();
        let mut response = Vec::new();
        let statements = dialect.statements(self.keys.len());
        let millis = idle_timeout.map(|timeout| {
            let timeout = timeout.as_millis().min(MAX_TIMEOUT_MILLIS);
            [timeout, self.record_ttl.as_millis()].map(|millis| millis.to_string())
        });
        let claim = millis
            .as_ref()
            .map_or(statements.claim.as_str(), |_| &statements.hold);
        for keys in self.batches(dialect) {
            let mut parameters = vec![&*keys, self.owner(), self.own_key.as_bytes()];
            parameters.extend(millis.iter().flatten().map(String::as_bytes));
            response.extend(session.query(claim, &parameters).await?.unwrap_or_default());
        }
        if idle_timeout.is_some() {
            // The other rows stay locked until the commit, so their owner cannot change. Ending them too would update
            // them inside the body's savepoint, which creates MultiXacts.
            self.keys.retain(|key| *key == self.own_key);
        }

        let mut fields = response.splitn(2, |byte| *byte == b' ').map(<[u8]>::to_vec);
        self.table = fields.next().unwrap_or_default();
        Ok(fields.next().unwrap_or_default())
    }

    /// Ends the claim if this call still owns all rows, and stores `receipt` for `millis` milliseconds unless it is
    /// empty.
    pub(super) async fn end(
        &self,
        session: &mut impl Session,
        receipt: &[u8],
        millis: u128,
    ) -> Result<Result<(), ClaimError>, DatabaseError> {
        let dialect = session.dialect();
        let millis = millis.to_string();
        let end = dialect.statements(self.keys.len()).end.as_str();
        let batches = self.batches(dialect);
        let expected_count = (self.keys.len() / batches.len()).to_string();
        for keys in batches {
            let own_key = self.own_key.as_bytes();
            let millis = millis.as_bytes();
            let parameters = [&keys, own_key, receipt, millis, self.owner()];
            let response = session.query(end, &parameters).await?.unwrap_or_default();
            let fields: Vec<_> = response.split(|byte| *byte == b' ').collect();
            return Ok(Err(match *fields {
                [_, table, b"open"] if table != self.table => ClaimError::OtherTable,
                [ended, _, b"open"] if ended == expected_count.as_bytes() => continue,
                [_, _, b"open"] => ClaimError::Lost,
                _ => ClaimError::Ended,
            }));
        }
        Ok(Ok(()))
    }

    /// Returns the keys parameter for each statement to run. PostgreSQL takes all keys in one round trip, and SQLite
    /// takes one at a time.
    fn batches(&self, dialect: Dialect) -> Vec<Vec<u8>> {
        let keys = self.keys.iter().map(|key| key.as_bytes());
        if dialect == Dialect::Sqlite {
            return keys.map(<[u8]>::to_vec).collect();
        }
        vec![
            keys.map(hex::encode)
                .collect::<Vec<_>>()
                .join(",")
                .into_bytes(),
        ]
    }
}

/// Occasionally deletes expired rows, at a rate proportional to the number of `rows` that the call may add. A failed
/// `DELETE` is logged and does not fail the call.
pub(super) async fn sweep(
    session: &mut impl Session,
    name: &'static str,
    rows: usize,
) -> Result<(), DatabaseError> {
    let chance = random().map_or(0, |random| random as usize % CLAIMS_PER_SWEEP);
    let statements = session.dialect().statements(rows);
    for _ in 0..(rows + chance) / CLAIMS_PER_SWEEP {
        session.begin(statements.begin_sweep).await?;
        match session.query(&statements.sweep, &[]).await {
            Ok(Some(_)) => session.commit().await?,
            Ok(None) => return session.commit().await,
            Err(error) => {
                session.rollback().await?;
                if let Some(left_out) = CALL_LINES.may_log(name, "not swept") {
                    log!(warn, name, %error, left_out, "expired rows of lock_claims_v1 not deleted");
                }
                break;
            }
        }
    }
    Ok(())
}

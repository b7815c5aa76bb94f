//! Reads and writes idempotency records outside a body's transaction.

use std::collections::BTreeMap;
use std::time::Duration;

use super::claimed_rows::sweep;
use super::ending::standby;
use super::exposure::{self, ApiRole};
use super::failure::{Step, refused, to_lock_error};
use super::limits::{Limits, RowWait, discard_on_timeout};
use super::receipt::{Stored, split_number};
use super::retry::TableLock;
use super::statements::{DELETE_NOTHING, ReceiptStatements};
use super::tries::{FirstStatements, open};
use super::{Database, DatabaseError, Session};
use crate::error::LockError;
use crate::key::LockKey;

/// A row that is locked by a short transaction. Dropping it rolls the transaction back.
pub(crate) struct Row<'a, S> {
    session: S,
    limits: Limits<'a>,
    key: LockKey,
    /// The database's Unix time in milliseconds, as of the statement that locked the row.
    now: u64,
    pub(crate) found: Option<Stored>,
}

/// Begins a transaction and locks the row for `key`. If `sweep_name` is set, this may first delete expired rows, and
/// logs a failure to do so under that function name.
pub(crate) async fn lock<'a, D: Database>(
    database: &D,
    limits: Limits<'a>,
    key: LockKey,
    sweep_name: Option<&'static str>,
) -> Result<Row<'a, D::Session>, LockError> {
    let prefixed = key.prefixed(&limits.context.prefix);
    let query = Query {
        sweep_name,
        idle_timeout: Some(limits.ttl),
        sql: |receipts| &receipts.lock,
        parameters: &[prefixed.as_bytes()],
    };
    let (session, response) = open(database, limits, &key, &query).await?;
    let Some((now, response)) = split_number(&response) else {
        return Err(refused(key, NO_ROW));
    };
    Ok(Row {
        session,
        limits,
        key,
        now,
        found: Stored::parse(response),
    })
}

const NO_ROW: &str = "`lock_claims_v1` has ignored a write; remove its triggers and rules";

impl<S: Session> Row<'_, S> {
    /// Returns the expiry, as Unix time in milliseconds, of a record whose remaining TTL is `left`. Pinning an in-doubt
    /// marker preserves its expiry, so the expiry distinguishes it from a later marker.
    #[cfg(feature = "remember")]
    pub(crate) fn expiry_after(&self, left: Duration) -> u128 {
        u128::from(self.now) + left.as_millis()
    }

    #[cfg(feature = "remember")]
    pub(crate) fn dialect(&self) -> super::Dialect {
        self.session.dialect()
    }

    /// Stores an idempotency record with the TTL `left`, and commits. A zero TTL clears the record.
    pub(crate) async fn replace(mut self, text: &[u8], left: Duration) -> Result<(), LockError> {
        let expiry = (!left.is_zero()).then(|| u128::from(self.now) + left.as_millis());
        let expiry = expiry.unwrap_or(0).to_string();
        let key = self.key.prefixed(&self.limits.context.prefix);
        let sql = self.session.dialect().receipts().write.as_str();
        let parameters = [text, expiry.as_bytes(), key.as_bytes()];
        let written = self
            .limits
            .with_timeout(self.session.query(sql, &parameters));
        match discard_on_timeout(written.await, &mut self.session) {
            Ok(Some(_)) => self.commit().await,
            Ok(None) => Err(refused(self.key, NO_ROW)),
            Err(error) => Err(to_lock_error(self.key, Step::Begin, &error)),
        }
    }

    pub(crate) async fn clear(self) -> Result<(), LockError> {
        self.replace(&[], Duration::ZERO).await
    }

    /// Commits. This waits for the disk and for synchronous standbys, so even a record that was only read is durable
    /// afterwards.
    pub(crate) async fn commit(self) -> Result<(), LockError> {
        let committed = standby::commit_in_task(self.session, self.limits).await;
        committed.map_err(|error| to_lock_error(self.key, Step::Commit, &error))
    }

    /// Rolls back, and returns the connection to its pool.
    pub(crate) async fn roll_back(mut self) {
        let rolled_back = self.limits.with_timeout(self.session.rollback()).await;
        drop(discard_on_timeout(rolled_back, &mut self.session));
    }

    /// Checks the `DELETE` privilege, the only one that locking the row did not need, and then rolls back. Returns the
    /// roles to which the table is [exposed](exposure).
    pub(crate) async fn check_privileges(mut self) -> Result<Vec<ApiRole>, LockError> {
        let roles = self.limits.with_timeout(async {
            self.session.query(DELETE_NOTHING, &[]).await?;
            exposure::roles_with_access(&mut self.session).await
        });
        let roles = discard_on_timeout(roles.await, &mut self.session);
        let roles = roles.map_err(|error| to_lock_error(self.key.clone(), Step::Begin, &error));
        self.roll_back().await;
        roles
    }
}

/// Reads a key's idempotency record without locking its row.
pub(crate) async fn read(
    database: &impl Database,
    limits: Limits<'_>,
    key: &LockKey,
) -> Result<Option<Stored>, LockError> {
    let prefixed = key.prefixed(&limits.context.prefix);
    let parameters = [prefixed.as_bytes()];
    let query = Query::reading(|receipts| &receipts.read, &parameters);
    Ok(Stored::parse(&open(database, limits, key, &query).await?.1))
}

/// Returns the in-doubt markers and job runs whose keys begin with `start`, indexed by prefixed key. It reads whole
/// pages until it has `min_entries` or runs out of keys, so it can return more than that.
pub(crate) async fn list(
    database: &impl Database,
    limits: Limits<'_>,
    start: &str,
    min_entries: usize,
) -> Result<BTreeMap<String, Stored>, LockError> {
    let entry = |entry: &str| {
        let (key, response) = entry.split_once(' ')?;
        let stored = Stored::parse(&hex::decode(response).ok()?)?;
        Some((hex::decode(key).ok()?, stored))
    };
    let pattern = LockKey::from(format!("{start}*"));
    let start = [&limits.context.prefix, start].concat().into_bytes();
    let mut first = start.clone();
    let mut found = BTreeMap::new();
    while found.len() < min_entries && first.starts_with(&start) {
        let parameters = [&first[..]];
        let query = Query::reading(|receipts| &receipts.list, &parameters);
        let page = open(database, limits, &pattern, &query).await?.1;
        let page = String::from_utf8_lossy(&page);
        let mut page = page.split(',');
        let final_key = page.next().and_then(|key| hex::decode(key).ok());
        let Some(final_key) = final_key.filter(|key| !key.is_empty()) else {
            break;
        };
        first = [&final_key, &[0][..]].concat();
        let named = |(key, stored)| Some((String::from_utf8(key).ok()?, stored));
        let page = page
            .filter_map(entry)
            .filter(|(key, _)| key.starts_with(&start));
        found.extend(page.filter_map(named));
    }
    Ok(found)
}

struct Query<'a> {
    sweep_name: Option<&'static str>,
    /// If set, the query first begins a transaction with this idle timeout.
    idle_timeout: Option<Duration>,
    sql: fn(&ReceiptStatements) -> &str,
    parameters: &'a [&'a [u8]],
}

impl<'a> Query<'a> {
    fn reading(sql: fn(&ReceiptStatements) -> &str, parameters: &'a [&'a [u8]]) -> Self {
        Self {
            sweep_name: None,
            idle_timeout: None,
            sql,
            parameters,
        }
    }
}

impl FirstStatements for Query<'_> {
    type Found = Vec<u8>;

    fn locks_rows(&self) -> bool {
        self.idle_timeout.is_some()
    }

    async fn attempt(
        &self,
        session: &mut impl Session,
        table: &mut TableLock,
        _: RowWait,
    ) -> Result<Vec<u8>, DatabaseError> {
        let dialect = session.dialect();
        if let Some(name) = self.sweep_name {
            sweep(session, name, 1).await?;
        }
        if let Some(ttl) = self.idle_timeout {
            session.begin(dialect.begin_claim(ttl)).await?;
            standby::check(session).await?;
            table.check(session).await?;
        }
        let response = session.query((self.sql)(dialect.receipts()), self.parameters);
        Ok(response.await?.unwrap_or_default())
    }
}

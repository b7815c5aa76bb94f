//! Refuses a function whose result key was edited, because it would not find its earlier idempotency records.
//!
//! The table has one row without a record for each pair of a function's name and the outline of its result key. A pair
//! that has its row is always accepted. A new pair is refused if all of these hold:
//!
//! - The name has an earlier outline that no function of this program has. Methods can share their name.
//! - The table has records under that outline.
//! - No record fits only the new outline, which would show that it is already deployed.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use super::failure::{Cause, refused};
use super::{DatabaseError, Session, receipt};
use crate::error::LockError;
use crate::lease::LeaseInner;
use crate::node::OUTLINES;
use crate::registry::{self, Registered};
use crate::util::fmt::Escaped;
use crate::util::mutex::Locked;

/// How long this process trusts an acceptance. An outline's row outlives the function's records by more than this.
const RECHECK_INTERVAL: Duration = Duration::from_secs(3600);

const MAX_ACCEPTANCES: usize = 65_536;

/// The `LIMIT` in `list_keys.sql`.
const PAGE_SIZE: usize = 200;

/// When a function was last accepted, by a hash of its name, outline, prefix, pool and table.
static ACCEPTED: Mutex<BTreeMap<u64, Instant>> = Mutex::new(BTreeMap::new());

/// A comparison that is due.
pub(super) struct Comparison<'a> {
    lease: &'a LeaseInner,
    function: &'static Registered,
    id: u64,
}

impl<'a> Comparison<'a> {
    /// `table` is the table's id, which differs between schemas.
    pub(super) fn if_due(lease: &'a LeaseInner, pool: Option<usize>, table: &[u8]) -> Option<Self> {
        let function = lease.options.registered?;
        let place = (
            function.name,
            function.outline,
            &lease.quorum.prefix,
            pool,
            table,
        );
        let id = BuildHasherDefault::<DefaultHasher>::default().hash_one(place);
        let accepted = ACCEPTED.locked().get(&id).copied();
        let is_due = accepted.is_none_or(|at| lease.quorum.runtime.since(at) >= RECHECK_INTERVAL);
        is_due.then_some(Self {
            lease,
            function,
            id,
        })
    }

    /// Runs in a short transaction of its own, so that no call waits for another's body. After a refusal, that
    /// transaction is still open.
    pub(super) async fn run(
        self,
        session: &mut impl Session,
    ) -> Result<Result<(), LockError>, DatabaseError> {
        let Registered { name, outline, .. } = *self.function;
        let prefix = &*self.lease.quorum.prefix;
        let start = format!("{prefix}{OUTLINES}{name} = ");
        session
            .begin(session.dialect().statements(1).begin_sweep)
            .await?;

        let known = list(session, &start).await?;
        // Record the other methods of this name too, or removing this one would look like an edit of theirs.
        let mut keys = Vec::new();
        for candidate in registry::outlines_of(name) {
            match edited_from(session, prefix, &known, candidate).await? {
                Some(old) if candidate == outline => return Ok(Err(self.refusal(old))),
                Some(_) => {}
                None => keys.push([&start, candidate].concat()),
            }
        }

        self.keep_rows(session, &keys).await?;
        let mut accepted = ACCEPTED.locked();
        if accepted.len() >= MAX_ACCEPTANCES {
            accepted.clear();
        }
        accepted.insert(self.id, self.lease.quorum.runtime.now());
        Ok(Ok(()))
    }

    /// Writes or extends the outlines' rows, and ends the transaction.
    async fn keep_rows(
        &self,
        session: &mut impl Session,
        keys: &[String],
    ) -> Result<(), DatabaseError> {
        let millis = receipt::ttl(&self.lease.options).as_millis().to_string();
        let keep = &session.dialect().receipts().keep_outline;
        for key in keys {
            match session
                .query(keep, &[key.as_bytes(), millis.as_bytes()])
                .await
            {
                Ok(_) => {}
                // Another process is writing the same rows, and has stalled.
                Err(error) if Cause::of(&error) == Cause::Locked => {
                    return session.rollback().await;
                }
                Err(error) => return Err(error),
            }
        }
        session.commit().await
    }

    fn refusal(&self, old: &str) -> LockError {
        let reason = format!(
            "the key of `{}` was `{}` and is now `{}`, so finished work would be done again; restore the old key. \
             If this is deliberately a new kind of work, or the old key was that of another method, give the function a new `name`. \
             On a developer's machine, use another LOCK_PREFIX or database",
            self.function.name,
            Escaped(old),
            Escaped(self.function.outline)
        );
        refused(self.lease.options.first_key(), reason)
    }
}

/// Returns the earlier outline whose records `new` would not find. `known` has the rows of their name.
async fn edited_from<'a>(
    session: &mut impl Session,
    prefix: &str,
    known: &'a [Row],
    new: &str,
) -> Result<Option<&'a str>, DatabaseError> {
    if known.iter().any(|row| row.rest == new) {
        return Ok(None);
    }
    for Row { rest: old, .. } in known {
        let is_gone = registry::outlines().all(|outline| outline != old);
        if is_gone && would_lose_records(session, prefix, old, new).await? {
            return Ok(Some(old));
        }
    }
    Ok(None)
}

/// Returns whether the table may have records under `old`, and has none that show `new` to be deployed already.
async fn would_lose_records(
    session: &mut impl Session,
    prefix: &str,
    old: &str,
    new: &str,
) -> Result<bool, DatabaseError> {
    let (keys, is_partial) = sample(session, prefix, old).await?;
    if keys.is_empty() && !is_partial {
        return Ok(false);
    }
    let (keys, _) = sample(session, prefix, new).await?;
    let is_of_another = |key: &String| {
        let mut others = registry::outlines().filter(|other| *other != new);
        fits(old, key) || others.any(|other| fits(other, key))
    };
    Ok(keys.iter().all(is_of_another))
}

/// Returns some keys that fit the outline and have a record, and whether there may be more.
async fn sample(
    session: &mut impl Session,
    prefix: &str,
    outline: &str,
) -> Result<(Vec<String>, bool), DatabaseError> {
    let head = outline.split_once('*').map_or(outline, |(head, _)| head);
    let rows = list(session, &[prefix, head].concat()).await?;
    let with_record = rows.iter().filter(|row| row.has_record);
    let keys = with_record.map(|row| [head, &row.rest].concat());
    let keys = keys.filter(|key| fits(outline, key)).collect();
    Ok((keys, rows.len() == PAGE_SIZE && head != outline))
}

struct Row {
    /// The key, after the start that was searched for.
    rest: String,
    has_record: bool,
}

/// Reads one page of the rows whose keys begin with `start`.
async fn list(session: &mut impl Session, start: &str) -> Result<Vec<Row>, DatabaseError> {
    let sql = &session.dialect().receipts().list_keys;
    let page = session.query(sql, &[start.as_bytes()]).await?;
    let row = |entry: &str| {
        let (key, has_record) = entry.split_once(' ')?;
        let key = String::from_utf8(hex::decode(key).ok()?).ok()?;
        Some(Row {
            rest: key.strip_prefix(start)?.to_owned(),
            has_record: has_record == "1",
        })
    };
    let page = String::from_utf8(page.unwrap_or_default()).unwrap_or_default();
    Ok(page.split(',').filter_map(row).collect())
}

/// Whether some values for the outline's placeholders give this key.
fn fits(outline: &str, key: &str) -> bool {
    let Some((head, rest)) = outline.split_once('*') else {
        return outline == key;
    };
    let (middle, tail) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = key.strip_prefix(head).and_then(|it| it.strip_suffix(tail));
    let mut texts = middle.split('*');
    inner
        .and_then(|inner| texts.try_fold(inner, |rest, text| Some(rest.split_once(text)?.1)))
        .is_some()
}

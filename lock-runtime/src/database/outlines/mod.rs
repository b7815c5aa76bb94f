//! Refuses a program that would not find its idempotency records, because [a result key](edits) or [the prefix](prefixes)
//! was edited.
//!
//! The *outlines* of the program's result keys are compared with [rows](known) that earlier builds have written. This file
//! decides when: in `create_table`, or else before a manager's first call on each pool.
//!
//! The check covers functions with `database` and `once_per` or `remember`, and `cron` or `tick` jobs with
//! `transaction`. It compares a build's keys with those of the last build of that library or binary to start, and with
//! each function's earlier keys. Without `create_table`, it checks the prefix only if the manager is installed or comes
//! from `from_env`.
//!
//! It cannot make the calls, as a replay test does, and a stricter rule would refuse correct deploys. It therefore
//! misses these cases:
//!
//! - Placeholders are swapped or replaced, or the key comes from a constant or a helper, has no literal word, or is
//!   given to the builder API.
//! - A deploy or a rollback removes a function, and it later returns with another name and key. Or one deploy adds a
//!   function, and the next removes the one that it replaces.
//! - A function moves to another crate, or between `main.rs` and the library, as its key changes, and either no such
//!   function stays behind or another binary starts first.
//! - A function without records is renamed together with its key, and a rollback undoes that after the first payments.
//! - A retired key returns, and is then edited. A warning reports a retired key that is in use.
//! - The prefix and the key change together, and no unedited function has records. Or a crate is renamed together with
//!   the prefix.
//! - The service returns to a prefix under which it has run before, or the prefix changes while only functions with
//!   `manager = …` have records.
//! - The service runs on a manager for tests, such as `in_memory()`, or moves from one to a prefix.
//! - Several schemas are behind one pool, because only the first is compared.
//! - A process opens several pools of bb8 or a custom driver without `create_table`.

mod edits;
mod keys;
mod known;
mod prefixes;
mod program;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use tokio::sync::OnceCell;

use super::failure::{Cause, refused};
use super::limits::{Limits, RowWait};
use super::retry::{MAX_RETRIES, TableLock};
use super::tries::{FirstStatements, open};
use super::{Database, DatabaseError, PoolWatch, Session};
use crate::context::Context;
use crate::error::LockError;
use crate::key::retired::RetiredKeys;
use crate::lease::LeaseInner;
use crate::telemetry::log;
use crate::util::mutex::Locked;
use program::{Compared, Refusal, compare};

const MAX_POOLS: usize = 4096;

#[derive(Debug, Default)]
struct Verdict {
    refusal: OnceCell<Option<Refusal>>,
    /// How many comparisons have failed because the table was locked.
    locked_tries: AtomicUsize,
}

/// A manager's comparisons. A manager for tests makes none, because each test binary has other functions.
#[derive(Debug, Default)]
pub(crate) struct KeyCheck {
    /// Whether the manager is installed or comes from `from_env`. Any other may have a second prefix on purpose.
    pub(crate) is_of_process: AtomicBool,
    pub(crate) retired: RetiredKeys,
    by_pool: Mutex<HashMap<Option<usize>, KnownPool>>,
}

/// A verdict, which ends with its pool.
#[derive(Debug)]
struct KnownPool {
    verdict: Arc<Verdict>,
    watch: PoolWatch,
}

impl KeyCheck {
    /// Returns a refusal as an error, unless this build has started before.
    pub(super) async fn at_startup(
        &self,
        session: &mut impl Session,
        context: &Context,
        database: &impl Database,
    ) -> Result<(), DatabaseError> {
        self.by_pool.locked().remove(&database.__pool_address());
        let mut retries = 0..MAX_RETRIES;
        let refusal = loop {
            let error = match compare(session, context, &self.retired, true).await {
                Ok(Compared::Done(refusal)) => break refusal,
                // Without a verdict, the first call compares again.
                Ok(Compared::TableLocked(_)) => return session.rollback().await,
                Err(error) => error,
            };
            drop(session.rollback().await);
            match Cause::of(&error) {
                Cause::Locked if retries.next().is_some() => {}
                // This user may be one for migrations, or the SQLite file may be read-only.
                Cause::ReadOnly | Cause::NoPermission => {
                    log!(warn, %error, "cannot check for edited keys, so the first call does that");
                    return Ok(());
                }
                _ => return Err(error),
            }
        };

        if let Some(refusal) = refusal.as_ref().filter(|it| it.stops_startup) {
            // 55000 is `object_not_in_prerequisite_state`.
            return Err(DatabaseError::new(Some("55000"), &refusal.reason));
        }
        // If a call has compared in the meantime, its verdict is as recent as this one.
        drop(self.verdict(database).refusal.set(refusal));
        Ok(())
    }

    /// Fails if the call's function is refused.
    pub(crate) async fn before_call(
        &self,
        database: &impl Database,
        lease: &LeaseInner,
    ) -> Result<(), LockError> {
        let (context, key) = (lease.context(), lease.key().clone());
        let function = lease.plan.registered.filter(|it| it.uses_table);
        let Some(function) = function.filter(|_| context.test_mode.is_none()) else {
            return Ok(());
        };

        let verdict = self.verdict(database);
        if !verdict.refusal.initialized() {
            let first_call = FirstCall {
                context,
                retired: &self.retired,
                verdict: &verdict,
                with_prefix: self.is_of_process.load(Ordering::Relaxed),
            };
            // A locked table does not mean that another caller is doing this call's work.
            let mut limits = Limits::of(context, &lease.plan);
            limits.busy_after = None;
            open(database, limits, &key, &first_call).await?;
        }
        let refusal = verdict.refusal.get().and_then(Option::as_ref);
        let refusal = refusal.filter(|it| it.outlines.contains(function.outline));
        refusal.map_or(Ok(()), |it| Err(refused(key, it.reason.clone())))
    }

    fn verdict(&self, database: &impl Database) -> Arc<Verdict> {
        let mut by_pool = self.by_pool.locked();
        if by_pool.len() > MAX_POOLS {
            by_pool.clear();
        }

        let new = || KnownPool {
            verdict: Arc::default(),
            watch: database.__watch(),
        };
        let pool = by_pool.entry(database.__pool_address()).or_insert_with(new);
        if pool.watch.has_ended() {
            *pool = new();
        }
        Arc::clone(&pool.verdict)
    }
}

/// Compares once for all concurrent calls, each of which waits within its own limits.
struct FirstCall<'a> {
    context: &'a Context,
    retired: &'a RetiredKeys,
    verdict: &'a Verdict,
    with_prefix: bool,
}

impl FirstCall<'_> {
    async fn compare(&self, session: &mut impl Session) -> Result<Option<Refusal>, DatabaseError> {
        let error = match compare(session, self.context, self.retired, self.with_prefix).await {
            Ok(Compared::Done(refusal)) => return Ok(refusal),
            Ok(Compared::TableLocked(error)) | Err(error) => error,
        };
        if Cause::of(&error) == Cause::Locked {
            self.verdict.locked_tries.fetch_add(1, Ordering::Relaxed);
        }
        Err(error)
    }
}

impl FirstStatements for FirstCall<'_> {
    type Found = ();

    async fn attempt(
        &self,
        session: &mut impl Session,
        _: &mut TableLock,
        _: RowWait,
    ) -> Result<(), DatabaseError> {
        let locked_tries = || self.verdict.locked_tries.load(Ordering::Relaxed);
        let tries_before_queuing = locked_tries();

        let compared = self.verdict.refusal.get_or_try_init(|| async {
            // Each queued call holds a connection. If they waited for the table one after another, the pool would time
            // out for the other calls.
            if locked_tries() != tries_before_queuing {
                // 55P03 is `lock_not_available`.
                let reason = "another transaction has locked the table lock_claims_v1";
                return Err(DatabaseError::new(Some("55P03"), reason));
            }
            self.compare(session).await
        });
        compared.await.map(drop)
    }
}

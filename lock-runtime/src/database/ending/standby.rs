//! Keeps abandoned commits from exhausting PostgreSQL's connections.
//!
//! A commit that waits for a synchronous standby occupies a server connection, even after the pool has replaced that
//! connection. The commit must not be cancelled, because the server would then report success. It therefore keeps its
//! pool slot until it completes or times out, even if its caller is dropped.
//!
//! After such a timeout, each new transaction first checks whether a commit has been waiting for 9 s or more, and fails
//! if so. This limits the server connections to twice the pool's size.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;

use crate::database::limits::{Limits, discard_on_timeout, within};
use crate::database::statements::FIND_STALLED_COMMIT;
use crate::database::{DatabaseError, Dialect, Session};
use crate::util::mutex::Locked;

/// When this process last abandoned a commit or found one stalled. While this is `None`, transactions skip the check
/// for stalled commits.
static LAST_STALL: Mutex<Option<Instant>> = Mutex::new(None);

/// The minimum time for which transactions keep checking after a stalled commit. A successful check within that time
/// does not end the checks, because it may have run on a different database.
const MIN_CHECK_DURATION: Duration = Duration::from_mins(1);

const STALL_MESSAGE: &str = "earlier commits are still waiting for a synchronous standby";

/// A drop guard that records a commit that was abandoned before its response arrived.
struct PendingCommit;

impl Drop for PendingCommit {
    fn drop(&mut self) {
        *LAST_STALL.locked() = Some(Instant::now());
    }
}

/// Commits, waiting for the disk and for synchronous standbys. Dropping the future during a PostgreSQL commit enables
/// [`check`].
pub(super) async fn commit(session: &mut impl Session) -> Result<(), DatabaseError> {
    let pending = (session.dialect() == Dialect::Postgres).then(|| PendingCommit);
    let committed = session.commit().await;
    std::mem::forget(pending);
    committed
}

/// Commits in a task if there is a tokio runtime, so that a client disconnect does not abandon the commit.
pub(in crate::database) async fn commit_in_task(
    mut session: impl Session,
    limits: Limits<'_>,
) -> Result<(), DatabaseError> {
    let context = Arc::clone(limits.context);
    let limit = limits.step_timeout();
    let work = async move {
        let committed = within(&context, limit, commit(&mut session)).await;
        discard_on_timeout(committed.ok_or(limit), &mut session)
    };
    let Ok(runtime) = Handle::try_current() else {
        return work.await;
    };
    let ended = runtime.spawn(work).await;
    ended.unwrap_or_else(|error| Err(DatabaseError::new(None, error.to_string())))
}

/// Fails if earlier commits are still waiting for a synchronous standby. Call this at the start of a transaction that
/// will commit. It only queries the server while a stall is suspected.
pub(in crate::database) async fn check(session: &mut impl Session) -> Result<(), DatabaseError> {
    if LAST_STALL.locked().is_none() || session.dialect() != Dialect::Postgres {
        return Ok(());
    }
    let response = session.query(&FIND_STALLED_COMMIT, &[]).await;
    let mut last_stall = LAST_STALL.locked();
    match response {
        Ok(None) => {
            last_stall.take_if(|since| since.elapsed() > MIN_CHECK_DURATION);
            Ok(())
        }
        Ok(Some(_)) => {
            *last_stall = Some(Instant::now());
            Err(DatabaseError::new(None, STALL_MESSAGE))
        }
        // The database user is not allowed to read `pg_stat_activity`. Disable the check, and return an error that
        // causes a retry.
        Err(error) if error.code.as_deref() == Some("42501") => {
            *last_stall = None;
            Err(DatabaseError::new(Some("25P02"), error.message))
        }
        Err(error) => Err(error),
    }
}

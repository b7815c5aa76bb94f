//! Database transactions that commit serially for each key, even if Redis fails.
//!
//! With `once_per`, `remember`, `cron` or `tick`, the work commits once for as long as its idempotency record is
//! retained. Without them, each retry commits again.
//!
//! Use the attribute's `database` and `transaction` arguments, or
//! [`LockRequest::transaction`](crate::LockRequest::transaction) in the builder API. Both need the table that
//! [`create_table`] creates.
//!
//! The `sqlx-08` and `sqlx-09` features implement [`Database`] for that version's `PgPool`, `SqlitePool` and `AnyPool`.
//! For PostgreSQL, `deadpool-postgres-015` adds that crate's `Pool`, `sea-orm-2` adds `SeaORM`'s `DatabaseConnection`,
//! and `diesel-async-010` adds the diesel-async pools.
//!
//! # Protocol
//!
//! The table has one row per key, and an *idempotency record* in that row proves that the work is done. Once a call has
//! its lock, it takes these steps:
//!
//! 1. It begins a transaction and *claims* its rows, with one statement that writes a random owner and returns the
//!    idempotency record. A cancelled claim rolls back.
//! 2. If the work is already done, it commits and returns the stored outcome. This commit waits for the disk and for
//!    synchronous standbys, because the original commit may not have reached them.
//! 3. Otherwise, it commits the claim without waiting for the disk, and begins the body's transaction. With
//!    `once_per`, `redis = optional` or SQLite, it keeps the first transaction open instead, so the rows stay locked
//!    and later callers wait for them.
//! 4. After the body, one statement replaces the owner and writes the idempotency record. It fails if the owner has
//!    changed, so the latest claim wins without relying on clocks. It also fails if the row has a new record, except
//!    for an in-doubt marker, which it replaces.
//!
//! A pool can hand out a connection with a leftover transaction, for example after a cancelled `pool.begin()` in sqlx
//! 0.8.6. In PostgreSQL, step 1 commits that transaction first.
//!
//! # Timeouts
//!
//! | Step | Timeout | Error |
//! |---|---|---|
//! | Getting a connection | `wait` plus one `ttl` plus 2 s, or the pool's own timeout | `DatabaseDown` |
//! | The response to the claim, in PostgreSQL | One `ttl` or 10 s, whichever is longer, plus 2 s. It ends at `wait` plus one `ttl` plus 2 s, but lasts at least 2 s. | `DatabaseDown` |
//! | Waiting for a locked row or table | `wait` plus one `ttl` | `RolledBack` |
//! | Committing | One `ttl` or 10 s, whichever is longer | `CommitUnknown` |
//!
//! With `once_per` or `redis = optional`, a PostgreSQL row that is still locked after `wait` causes `Busy`, unless the
//! call has an enclosing lock.
//!
//! If its pool is known to be unreachable, a call first releases its lock and waits for a connection without it, so
//! that other replicas can proceed. It then acquires the lock again within the rest of `wait`. This does not apply to
//! jobs or to calls with `hold_at_least`.
//!
//! While it waits for a row in PostgreSQL, a call returns its connection to the pool once one holder has blocked it for
//! 250 ms. With `once_per` or `redis = optional`, the row can pass from holder to holder more quickly than that. The
//! call then keeps its connection for up to the rest of `wait`, clamped to between 350 ms and 5.6 s per attempt.
//!
//! A PostgreSQL connection is closed if it stops responding or its server becomes read-only. Dropping a caller does not
//! abandon its commit, which keeps its pooled connection until it completes or times out.
//!
//! After a commit times out, calls return `DatabaseDown` for as long as any commit has been waiting 9 s or more for a
//! synchronous standby. This limits the server-side connections to twice the pool's size. The limit does not hold after
//! `SET ROLE`, because that role cannot see the login role's waiting commits.
//!
//! With `once_per` or `redis = optional`, a call sets `idle_in_transaction_session_timeout` and `tcp_user_timeout` for
//! its transaction. Behind a pooler or on a Unix socket, neither timeout covers a process that freezes while receiving
//! a large result.
//!
//! # Jobs during a Redis outage
//!
//! If a job with `redis = optional` commits while Redis is down, its process updates the last-run record in Redis
//! later. If the process exits first, a new service replica may log the run as missed. If you clear the run during the
//! outage, clear it again afterwards.
//!
//! # Transactions under an enclosing lock
//!
//! Inside a leader, a job or another guarded function, transactions run one after another, unless the enclosing lock is
//! a semaphore. A call queues for its turn before acquiring its own locks. If one of those is busy, the call gives up
//! its turn, waits for that lock, and holds it while queuing again. If it gets no turn within a second or a third of
//! `ttl`, it releases the lock and starts over.
//!
//! A guarded function between the enclosing lock and the transaction holds its own lock throughout that wait, so prefer
//! a second attribute on the same function.
//!
//! If an enclosing lock is lost during the commit, the commit continues. A function with two attributes still returns
//! its result, but any other enclosing function is cancelled with `CommitUnknown`.

#[cfg(feature = "remember")]
pub use crate::builder::remember::DatabaseRequest;
pub use crate::builder::transaction::TransactionRequest;
#[cfg(any(
    feature = "deadpool-postgres-015",
    feature = "sqlx-08",
    feature = "sqlx-09"
))]
pub use crate::database::drivers::unprepared::{Unprepared, unprepared};
pub use crate::database::table::CREATE_TABLE;
pub use crate::database::{Database, DatabaseError, Dialect, Isolation, Session, SharedDatabase};
pub use crate::replay::assert_replays;

use crate::util::opaque::opaque_future;
use crate::{database, manager};

/// Creates the `lock_claims_v1` table if it does not exist, and checks that this program will find its records there.
///
/// Call it after `install`, also if a migration creates the table. Otherwise, the check is left to the first call on each
/// pool, by which time a rollout may have replaced all old replicas. That also happens if this user cannot read the table.
///
/// Many replicas can call this concurrently. If the table exists, the call needs no permission to create
/// tables. The call that creates it logs a line at `INFO`. After the first deployment, that line means that the
/// table and its records were lost, for example because a schema tool dropped it.
///
/// If the roles `anon` and `authenticated` have privileges on the table, as on Supabase, it revokes them. If either can
/// still read or change the rows, it fails with the SQL that prevents that. It leaves a table with row-level security alone.
///
/// # Errors
///
/// Returns the database's error if the table cannot be created or read. It also fails after the common edits of a result
/// key or the prefix, which would repeat finished work. `docs/operations/rollouts.md` describes that check.
#[doc(alias = "migrate")]
pub async fn create_table(database: &impl Database) -> Result<(), DatabaseError> {
    let manager = manager::existing();
    let parts = manager.as_ref().map(|it| (&*it.context, &it.key_check));
    opaque_future(database::table::prepare(database, parts)).await
}

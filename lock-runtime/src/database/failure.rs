//! Classifies database errors, and converts them to a `LockError` with advice.

use std::sync::Arc;

use super::DatabaseError;
use crate::error::LockError;
use crate::key::LockKey;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The server did not respond, or cannot serve requests, for example because it is stopping or out of resources.
    /// Unrecognized SQLite errors also map to this.
    Down,
    /// A serialization failure or a deadlock.
    Contention,
    /// Timed out waiting for a lock on a row, the table or the SQLite file.
    Locked,
    NoTable,
    NoPermission,
    /// The user name, password or database name is wrong.
    NoLogin,
    ReadOnly,
    /// A prepared statement is missing or already exists, because a pooler moved the session to another server
    /// connection, or the pool has run `DISCARD ALL`.
    PreparedStatementMismatch,
    /// An earlier statement of the transaction has failed. This crate also uses it for other errors that `tries::open`
    /// should retry after a rollback.
    Aborted,
    /// The database rejected the statement for any other reason.
    Refused,
}

impl Cause {
    /// Classifies an error by its code. A PostgreSQL SQLSTATE has five characters, and an SQLite result code has fewer.
    pub(super) fn of(error: &DatabaseError) -> Self {
        let Some(code) = error.code.as_deref() else {
            return Self::Down;
        };
        if code.len() < 5 {
            return match code.parse::<u32>().map(|code| code & 0xff) {
                Ok(5 | 6) => Self::Locked,
                Ok(8) => Self::ReadOnly,
                // SQLite reports a missing table with its generic error code. Our statements are constants, so assume
                // that nothing else is wrong with them.
                Ok(1) => Self::NoTable,
                Ok(18 | 19) => Self::Refused,
                _ => Self::Down,
            };
        }
        match code {
            "40001" | "40P01" => Self::Contention,
            "55P03" => Self::Locked,
            "42P01" => Self::NoTable,
            "42501" => Self::NoPermission,
            "28000" | INVALID_PASSWORD_CODE | "3D000" => Self::NoLogin,
            "25006" => Self::ReadOnly,
            "42P05" | "26000" => Self::PreparedStatementMismatch,
            "25P02" => Self::Aborted,
            "25P03" | "25P04" | "40003" => Self::Down,
            _ if matches!(code.get(..2), Some("08" | "53" | "57" | "58" | "XX")) => Self::Down,
            _ => Self::Refused,
        }
    }
}

/// The stage of a transaction at which an error occurred.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Begin,
    End,
    Commit,
}

/// Converts a database error to the `LockError` for that `step`, and appends advice if there is any.
pub(super) fn to_lock_error(key: LockKey, step: Step, error: &DatabaseError) -> LockError {
    let down = |key, reason| LockError::DatabaseDown { key, reason };
    let unknown = |key, reason| LockError::CommitUnknown { key, reason };
    let rolled_back = |key, reason| LockError::RolledBack { key, reason };
    let (kind, fix): (fn(_, Arc<str>) -> _, _) = match (Cause::of(error), step) {
        // This is how rustls reports a certificate that does not match the host name.
        (_, Step::Begin) if error.message.contains("not valid for name") => (down, FIX_TLS_NAME),
        (_, Step::Begin) if error.code.as_deref() == Some(TLS_FAILURE_CODE) => (down, FIX_TLS),
        (_, Step::Begin) if error.is_pool_timeout => (down, FIX_POOL),
        (_, Step::Begin) if error.message.contains("query_wait_timeout") => (down, FIX_POOLER_WAIT),
        // `PgBouncer` uses this code for nearly every error, most often when it rejects a connection.
        (_, Step::Begin) if error.code.as_deref() == Some("08P01") => (down, FIX_POOLER_LOGIN),
        (Cause::NoPermission, _) if error.message.contains("set_config") => {
            (refused, FIX_SET_CONFIG)
        }
        (Cause::Down | Cause::Aborted, Step::Begin) => (down, FIX_DOWN),
        (Cause::ReadOnly, Step::Begin) => (down, FIX_READ_ONLY),
        (Cause::Down, Step::Commit) => (unknown, FIX_UNKNOWN),
        (Cause::Down | Cause::Contention | Cause::Locked, _) => {
            (rolled_back, "call the function again")
        }
        (Cause::NoTable | Cause::NoPermission, Step::End) => (refused, FIX_SETTINGS),
        (Cause::NoLogin, _) => (refused, "check the URL of the pool, and its login"),
        (Cause::NoTable, Step::Begin) => (refused, FIX_TABLE),
        (Cause::NoPermission, _) => (refused, FIX_GRANT),
        (Cause::PreparedStatementMismatch, _) => (refused, FIX_POOLER),
        (Cause::Aborted, _) => return refused(key, IGNORED_FAILURE),
        (Cause::NoTable | Cause::ReadOnly | Cause::Refused, _) => {
            return refused(key, error.to_string());
        }
    };
    kind(key, format!("{error}; {fix}").into())
}

pub(super) const INVALID_PASSWORD_CODE: &str = "28P01";

/// The custom SQLSTATE that our drivers assign to TLS failures. Class `08` stands for connection errors.
pub(super) const TLS_FAILURE_CODE: &str = "08TLS";

const FIX_POOL: &str = "check what holds its connections, and that the database runs";
const FIX_DOWN: &str = "check that the database runs, that the login is right, and that the pool has a free connection";
const FIX_TLS: &str = "check `sslmode`, `sslrootcert` and the host name in the URL, and the certificate of the server";
const FIX_TLS_NAME: &str =
    "connect with a host name that the certificate of the server contains, and keep `sslrootcert`";
const FIX_POOLER_LOGIN: &str =
    "check the login and the name of the database in the URL, and read the log of the pooler";
const FIX_POOLER_WAIT: &str =
    "the pooler is paused or has no free connection, so check its state and its pool size";
const FIX_SET_CONFIG: &str =
    "run `GRANT EXECUTE ON FUNCTION set_config(text, text, boolean)` for this user";
const FIX_READ_ONLY: &str = "connect to the primary, with a user that may write";
const FIX_UNKNOWN: &str = "look in the database before you repeat the work; a retry is safe if the function with `transaction` has `once_per` or `remember`";
const FIX_DEFERRED: &str = "if deferred constraints or triggers make the commit this slow, end the function's body with `SET CONSTRAINTS ALL IMMEDIATE`";
pub(super) const FIX_SETTINGS: &str = "if the function changes its `search_path`, its role or a setting of a row-level policy, restore that before it returns";
const FIX_TABLE: &str = "call `transaction::create_table` at startup, or copy `migrations/lock_claims_v1.sql` of `lock-runtime` into your migrations";
const FIX_GRANT: &str =
    "run `GRANT SELECT, INSERT, UPDATE, DELETE ON lock_claims_v1` for this user";
const FIX_POOLER: &str = "to keep prepared statements behind a pooler, set `max_prepared_statements` in PgBouncer 1.21 or later, or connect past it";
const IGNORED_FAILURE: &str =
    "the function has ignored a failed statement; return its error, or run it in a savepoint";

/// The error for a body whose commit has timed out in PostgreSQL. The general advice comes first, because a stalled
/// network or standby looks the same as a slow trigger, and may have committed.
pub(super) fn slow_commit_error(key: LockKey, error: &DatabaseError) -> LockError {
    let reason = format!("{error}; {FIX_UNKNOWN}; {FIX_DEFERRED}").into();
    LockError::CommitUnknown { key, reason }
}

pub(super) fn missing_policy_error(key: LockKey, error: &DatabaseError) -> LockError {
    let fix = "the table has row-level security, so run `CREATE POLICY service ON lock_claims_v1 TO <user> USING (true)`";
    refused(key, format!("{error}; {fix}"))
}

pub(crate) fn refused(key: LockKey, reason: impl Into<Arc<str>>) -> LockError {
    let reason = reason.into();
    LockError::TransactionRefused { key, reason }
}

//! What an error of the database means for a call.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::time::sleep;

use super::DatabaseError;
use crate::error::{LockError, Redacted};
use crate::key::LockKey;
use crate::quorum::Quorum;
use crate::telemetry::CALL_LINES;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// No answer, or a server that is stopping or out of resources.
    Down,
    /// A serialization failure or a deadlock.
    Contention,
    /// Another transaction has a row or the file for too long.
    Locked,
    NoTable,
    NoPermission,
    /// The user, its password or the name of the database is wrong.
    NoLogin,
    ReadOnly,
    /// An earlier statement of the transaction has failed.
    Aborted,
    /// The database has refused this statement for another reason.
    Refused,
}

impl Cause {
    /// A SQLSTATE has five characters, and a result code of SQLite has fewer.
    pub(super) fn of(error: &DatabaseError) -> Self {
        let Some(code) = error.code.as_deref() else {
            return Self::Down;
        };
        if code.len() < 5 {
            return match code.parse::<u32>().map(|code| code & 0xff) {
                Ok(5 | 6) => Self::Locked,
                Ok(8) => Self::ReadOnly,
                Ok(1) if error.message.contains("no such table") => Self::NoTable,
                Ok(1 | 18 | 19) => Self::Refused,
                _ => Self::Down,
            };
        }
        match code {
            "40001" | "40P01" => Self::Contention,
            "55P03" => Self::Locked,
            "42P01" => Self::NoTable,
            "42501" => Self::NoPermission,
            "28000" | "28P01" | "3D000" => Self::NoLogin,
            "25006" => Self::ReadOnly,
            "25P02" => Self::Aborted,
            "25P03" | "25P04" | "40003" => Self::Down,
            _ if matches!(code.get(..2), Some("08" | "53" | "57" | "58" | "XX")) => Self::Down,
            _ => Self::Refused,
        }
    }
}

/// How far a call has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Begin,
    End,
    Commit,
}

pub(super) fn explain(key: LockKey, step: Step, error: &DatabaseError) -> LockError {
    let fix = |fix: &str| format!("{error}; {fix}").into();
    match (Cause::of(error), step) {
        (Cause::Down, Step::Begin) => LockError::DatabaseDown { key, reason: fix("check that the database runs, and that its pool has a free connection") },
        (Cause::ReadOnly, Step::Begin) => LockError::DatabaseDown { key, reason: fix("connect to the primary, with a user that may write") },
        (Cause::Down, Step::Commit) => LockError::CommitUnknown { key, reason: fix("look in the database before you repeat the work") },
        (Cause::Down | Cause::Contention | Cause::Locked, _) => LockError::RolledBack { key, reason: fix("call the function again") },
        (Cause::NoTable | Cause::NoPermission, Step::End) => refused(key, fix("if the function changes its `search_path` or its role, restore that before it returns")),
        (Cause::NoLogin, _) => refused(key, fix("check the URL of the pool")),
        (Cause::NoTable, _) => refused(key, fix("call `transaction::create_table` at startup, or put `transaction::CREATE_TABLE` into a migration")),
        (Cause::NoPermission, _) => refused(key, fix("run `GRANT SELECT, INSERT, UPDATE, DELETE ON lock_claims_v1` for this user")),
        (Cause::Aborted, _) => refused(key, "the function has ignored a failed statement; return its error, or run it in a savepoint".into()),
        (Cause::ReadOnly | Cause::Refused, _) => refused(key, error.to_string().into()),
    }
}

pub(super) fn refused(key: LockKey, reason: std::sync::Arc<str>) -> LockError {
    LockError::TransactionRefused { key, reason }
}

pub(super) fn log(name: &'static str, error: &LockError) {
    let event = match error {
        LockError::DatabaseDown { .. } => "database down",
        LockError::RolledBack { .. } => "rolled back",
        LockError::TransactionRefused { .. } => "transaction refused",
        LockError::CommitUnknown { .. } => "commit unknown",
        LockError::Lost { .. } => "claim lost",
        _ => return,
    };
    if let Some(left_out) = CALL_LINES.may_log(name, event) {
        tracing::error!(name, error = %Redacted(error), left_out, "transaction failed");
    }
}

/// Limits the time of the work. Only the timer runs on the thread of the manager, because a driver needs the runtime of its caller.
pub(super) async fn within<T>(
    quorum: &Quorum,
    time: Duration,
    work: impl Future<Output = Result<T, DatabaseError>>,
) -> Result<T, DatabaseError> {
    let timer = async {
        if quorum
            .runtime
            .run(pin!(async { sleep(time).await }))
            .await
            .is_none()
        {
            pending::<()>().await;
        }
    };
    match select(pin!(work), pin!(timer)).await {
        Either::Left((result, _)) => result,
        Either::Right(_) => Err(DatabaseError::new(None, format!("no answer in {time:.0?}"))),
    }
}

//! Errors as HTTP responses, for axum and other frameworks on the `http` crate.

use axum_core::response::{IntoResponse, Response};
use http::{StatusCode, header};

use super::fallback::{FromLockError, FromOutage};
use crate::error::LockError;

/// | status | error |
/// |---|---|
/// | 429 | the lock is busy |
/// | 409 | the job is done already, or is not due |
/// | 503 | an outage, an overload or a shutdown: the client may try again |
/// | 503 | the nodes have no room for a new result of `remember` |
/// | 422 | the key of `remember` was used for another `request` |
/// | 400 | an invalid key, because keys are made from the client's input |
/// | 500 | a mistake in the program, or a lost lock: a part of the work may be done, so the client must not simply try again |
impl From<&LockError> for StatusCode {
    fn from(error: &LockError) -> Self {
        match error {
            LockError::Busy { .. } => Self::TOO_MANY_REQUESTS,
            LockError::AlreadyDone { .. } | LockError::NotDue { .. } => Self::CONFLICT,
            LockError::Conflict { .. } => Self::UNPROCESSABLE_ENTITY,
            LockError::NoQuorum { .. }
            | LockError::NodesFull { .. }
            | LockError::Overloaded { .. }
            | LockError::ShuttingDown { .. } => Self::SERVICE_UNAVAILABLE,
            LockError::InvalidKey { .. } => Self::BAD_REQUEST,
            LockError::Lost { .. }
            | LockError::AlreadyHeld { .. }
            | LockError::InvalidTtl { .. }
            | LockError::InvalidTick { .. }
            | LockError::InvalidCall { .. }
            | LockError::Unreadable { .. }
            | LockError::NotConfigured { .. } => Self::INTERNAL_SERVER_ERROR,
        }
    }
}

impl From<LockError> for StatusCode {
    fn from(error: LockError) -> Self {
        (&error).into()
    }
}

/// The status of the error, with `Retry-After: 1` for a busy lock. The text does not name the key.
impl IntoResponse for LockError {
    fn into_response(self) -> Response {
        let text = match self {
            Self::Busy { .. } => {
                let again = [(header::RETRY_AFTER, "1")];
                return (StatusCode::from(&self), again, "busy, try again\n").into_response();
            }
            Self::NotDue { .. } => "not due\n",
            Self::AlreadyDone { .. } => "already done\n",
            Self::Conflict { .. } => "this key was already used for another request\n",
            Self::NoQuorum { .. }
            | Self::NodesFull { .. }
            | Self::Overloaded { .. }
            | Self::ShuttingDown { .. } => "not available, try again later\n",
            Self::InvalidKey { .. } => "the request cannot be processed\n",
            _ => "internal error\n",
        };
        (StatusCode::from(&self), text).into_response()
    }
}

impl From<LockError> for Response {
    fn from(error: LockError) -> Self {
        error.into_response()
    }
}

macro_rules! can_report_errors {
    ($($ty:ty),+) => {$(
        #[diagnostic::do_not_recommend]
        impl FromLockError for $ty {
            fn from_lock_error(error: LockError) -> Self {
                error.into()
            }
        }

        #[diagnostic::do_not_recommend]
        impl FromOutage for $ty {
            fn from_outage(error: LockError) -> Self {
                error.into()
            }
        }
    )+};
}

can_report_errors!(Response, StatusCode);

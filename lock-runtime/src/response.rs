//! Converts errors to HTTP responses, for axum and other frameworks built on the `http` crate.

use axum_core::response::{IntoResponse, Response};
use http::{StatusCode, header};

use crate::by_type::fallback::{FromLockError, FromOutage};
use crate::error::LockError;

/// See [`LockError::http_status`].
impl From<&LockError> for StatusCode {
    fn from(error: &LockError) -> Self {
        Self::from_u16(error.http_status()).unwrap_or(Self::INTERNAL_SERVER_ERROR)
    }
}

impl From<LockError> for StatusCode {
    fn from(error: LockError) -> Self {
        (&error).into()
    }
}

/// Converts to the error's status and a message that names no key or server. A tuple cannot carry `Retry-After`.
impl From<LockError> for (StatusCode, String) {
    fn from(error: LockError) -> Self {
        ((&error).into(), client_message(&error).to_owned())
    }
}

/// Responds with the error's status, plus `Retry-After: 1` for a busy lock. The body does not name the key.
impl IntoResponse for LockError {
    fn into_response(self) -> Response {
        let retry_after = matches!(self, Self::Busy { .. }).then_some([(header::RETRY_AFTER, "1")]);
        (StatusCode::from(&self), retry_after, client_message(&self)).into_response()
    }
}

fn client_message(error: &LockError) -> &'static str {
    match error {
        LockError::Busy { .. } => "busy, try again\n",
        LockError::NotDue { .. } => "not due\n",
        LockError::AlreadyDone { .. } => "already done\n",
        LockError::Conflict { .. } => "this key was already used for another request\n",
        _ if error.http_status() == 503 => "not available, try again later\n",
        LockError::InvalidKey { .. } => "the request cannot be processed\n",
        _ => "internal error\n",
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
            fn from_outage(error: LockError, _: &'static str, _: bool, _: bool) -> Self {
                error.into()
            }
        }
    )+};
}

can_report_errors!(Response, StatusCode);

//! `remember`: a retry gets the first result.

mod callers;
mod commands;
mod idempotency_key;
mod stored;
mod warnings;

use std::time::Duration;

pub(crate) const TTL: Duration = Duration::from_secs(30);
pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const HOUR: Duration = Duration::from_hours(1);

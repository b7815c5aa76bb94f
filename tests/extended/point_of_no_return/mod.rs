//! The card payments of `examples/card-payments`, as real processes.

mod matrix;
pub(crate) mod provider;
pub(crate) mod rush;
pub(crate) mod service;

use std::time::Duration;

pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const HOUR: Duration = Duration::from_hours(1);

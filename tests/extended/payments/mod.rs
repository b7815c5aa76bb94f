//! The payment services as real processes, and payments under memory pressure.

mod example;
mod matrix;
mod pressure;
pub(crate) mod provider;
pub(crate) mod rush;
pub(crate) mod service;

use std::time::Duration;

const TTL: Duration = Duration::from_secs(30);
pub(crate) const SECOND: Duration = Duration::from_secs(1);
pub(crate) const HOUR: Duration = Duration::from_hours(1);

//! The payment services and recipes as real processes, and payments under memory pressure.

mod example;
mod matrix;
mod pressure;
mod provider;
mod recipes;
mod rush;
mod service;

use std::time::Duration;

const TTL: Duration = Duration::from_secs(30);
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

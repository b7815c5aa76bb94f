//! Server queries for the admin API: diagnostics, key inspection, scans, and an operator's changes to a lock.

pub(super) mod change;
pub(super) mod diagnostics;
pub(crate) mod facts;
pub(super) mod inspect;
mod replicas;
pub(super) mod scan;

//! Server queries for the admin API: diagnostics, key inspection and scans. None of them changes a key.

pub(super) mod diagnostics;
pub(crate) mod facts;
pub(super) mod inspect;
mod replicas;
pub(super) mod scan;

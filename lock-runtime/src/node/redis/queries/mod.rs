//! The queries of a caller that is waiting for a lock or a permit.

mod survey;
mod watch;

pub(super) use survey::survey;
pub(super) use watch::watch;

//! Ends a transaction: commits or rolls it back, detects one that the body ended early, and waits for a synchronous
//! standby.

pub(crate) mod commit;
pub(super) mod decline;
mod early_end;
pub(super) mod standby;

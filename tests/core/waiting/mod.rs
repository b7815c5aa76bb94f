//! Waiting for a busy lock, in one process and in several.

mod cancellation;
mod cancelled_at_random;
mod crowd;
mod handover;
pub(crate) mod long_wait;
mod permits;
mod queue;
mod several_keys;
mod slow_node;
mod tracking_limit;
mod wakeups;

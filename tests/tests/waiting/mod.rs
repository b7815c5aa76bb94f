//! Waiting for a busy lock, in one process and in several.

mod cancellation;
mod cancelled_at_random;
mod fairness;
mod handover;
mod long_wait;
mod permits;
mod queue;
mod recipes;
pub(crate) mod several_keys;
mod soak;
mod stress {
    mod memory;
}
mod wakeups;

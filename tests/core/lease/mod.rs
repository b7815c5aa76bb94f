//! A held lock: how long it lasts, how it is renewed, and how it is lost.

mod background;
mod clocks;
mod default_ttl;
mod drop_order;
mod frozen;
mod hold_at_least;
mod inside_others;
mod late_start;
mod renewal;
mod replaced_node;
pub(crate) mod shutdown;
mod ttl_and_wait;
mod vanished;

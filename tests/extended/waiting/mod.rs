//! Fairness and resource use with many waiting callers.

mod fairness;
pub(crate) mod several_keys;
mod soak;
mod stress {
    mod memory;
}

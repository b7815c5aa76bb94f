//! Calls of functions under `#[distributed_lock]`, with valid and invalid input, on all runtimes.

mod attribute;
mod bad_input;
mod braces;
mod conflicts;
mod dropped_manager;
mod extremes;
mod functions;
mod nesting;
mod not_configured;
mod runtimes;

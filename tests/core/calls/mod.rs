//! Calls of functions under `#[distributed_lock]`, with valid and invalid input, on all runtimes.

mod advice;
mod attribute;
mod braces;
mod carts;
mod cut_off;
mod dropped_manager;
mod error_sources;
mod finish;
mod handlers;
mod http_responses;
mod logger;
mod nesting;
mod node_lists;
mod not_configured;
mod stderr;
mod unusual_keys;

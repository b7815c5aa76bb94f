//! Calls of functions under `#[distributed_lock]`, with valid and invalid input, on all runtimes.

mod advice;
mod attribute;
mod bad_input;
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
mod not_configured;
mod stderr;

//! The documentation: its links, its code, and what a newcomer does with it.

mod benchmarks;
mod formatting;
mod migrating;
mod newcomer;
mod page_code;
mod redis_settings;
pub(crate) mod text;

//! The implementation of `lockctl`, shared with the `lock` and `check` examples. This is not a stable API: use
//! `lock-runtime` instead.

mod admin;
mod cli;
mod exit;
mod key;
pub mod old_examples;
#[cfg(unix)]
mod run;
mod settings;

pub use cli::main;
pub use old_examples as examples;

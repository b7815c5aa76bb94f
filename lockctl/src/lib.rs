//! The implementation of `lockctl`. This is not a stable API: use `lock-runtime` instead.

mod admin;
mod cli;
mod exit;
mod key;
#[cfg(unix)]
mod run;
mod settings;

pub use cli::main;

//! The code of the program `lockctl`, which the examples `lock` and `check` share. It is no stable API: use `lock-runtime`.

mod admin;
mod cli;
mod exit;
pub mod old_examples;
#[cfg(unix)]
mod run;
mod settings;

pub use cli::main;
pub use old_examples as examples;

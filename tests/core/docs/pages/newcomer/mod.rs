//! The programs of the README and the short examples run in a new project, with only the printed `cargo add` lines.

mod project;
mod slow;

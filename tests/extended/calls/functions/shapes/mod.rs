//! Functions with all kinds of signatures and bodies. The attribute adds no warning, and does not change their results.
#![deny(warnings, clippy::all, clippy::pedantic)]
// Some functions have unusual code on purpose.
#![allow(
    clippy::expect_used,
    clippy::items_after_statements,
    clippy::needless_pass_by_value,
    clippy::panic,
    clippy::toplevel_ref_arg,
    clippy::unused_async
)]

mod attributes;
mod errors;
mod from_macros;
mod futures;
mod generics;
mod keys;
mod leases;
mod parameters;
mod receivers;
mod returns;
mod sizes;

use super::{Outcome, assert_holds};
use lock_runtime::{LockError, LockManager};

fn locks() -> LockManager {
    LockManager::in_memory()
}

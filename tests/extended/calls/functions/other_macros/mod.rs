//! `#[distributed_lock]` together with macros of other crates, in both orders if both are possible.
#![deny(warnings, clippy::all, clippy::pedantic)]
#![allow(clippy::expect_used)]

mod async_trait;
mod axum;
mod instrument;
mod memoized;

use super::{Outcome, assert_holds};
use lock_runtime::{LockError, LockManager};

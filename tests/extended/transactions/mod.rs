//! Transactions with each driver, pool and recipe, and combined with other features.

mod drivers;
mod early_end;
mod enclosing;
mod errors;
mod inside;
mod memory;
mod operator;
mod optional;
mod other_driver;
mod pool;
mod recipes;
mod repeat;
mod shapes;
mod stalled;
mod storm;
#[path = "../../tests/transactions/support.rs"]
mod support;
mod turns;
mod unreachable;

use support::*;

type Done<'a> = futures_util::future::BoxFuture<'a, Result<(), String>>;

//! Transactions with each driver and pool, and combined with other features.

mod abandoned;
mod copied;
mod custom_driver;
pub(crate) mod drivers;
mod enclosing;
mod errors;
mod first_calls;
mod inside;
mod memory;
mod operator;
mod optional;
mod pool;
mod repeat;
mod shapes;
mod slow_commit;
mod stalled;
mod storm;
#[path = "../../core/transactions/support.rs"]
mod support;
mod tokio_postgres;
mod turns;
mod unreachable;

pub(crate) use support::*;

type Done<'a> = futures_util::future::BoxFuture<'a, Result<(), String>>;

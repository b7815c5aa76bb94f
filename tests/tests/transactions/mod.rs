//! `database` and `transaction`: the database has the last word, even if the lock excludes nothing.

mod cards;
mod client_key;
mod durability;
mod failed_commit;
mod idempotency_key;
mod outage;
mod rule;
mod runtime_end;
mod support;
mod sweep;
mod table;
mod ticks;

use support::*;

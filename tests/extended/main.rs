//! The tests that plain `scripts/test` does not build: further drivers, operator tools, deployments and combinations.
//!
//! Run them with `scripts/test more`, or by name with `scripts/test WORD`.

mod calls;
mod chaos;
mod checkout;
mod combinatorial;
mod deploy;
mod docs;
mod examples;
mod once_per;
mod operators;
mod point_of_no_return;
mod quorum;
mod released;
mod remember;
mod servers;
mod transactions;
mod waiting;

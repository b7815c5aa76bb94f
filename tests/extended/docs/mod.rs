//! The printed code that needs a database or real processes.

mod jobs;
mod outside_workspace;
mod payments;
mod real_servers;
mod slow_api;
pub(crate) mod transactions;

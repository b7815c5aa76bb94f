//! Tests of the program `lockctl`. They are in this package, because Cargo only builds a program for its own tests.
#![cfg(test)]

mod admin;
mod check;
mod crontab;
#[cfg(all(feature = "database", feature = "tls"))]
mod database;
mod database_url;
mod descendants;
mod faults;
mod jobs;
mod list;
mod maintenance;
mod pause;
mod permits;
mod recent_runs;
mod refusals;
mod rerun;
mod run;
mod site;
mod storm;
mod terminal;
mod usage;

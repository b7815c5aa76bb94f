//! The harness of the benchmarks.
//!
//! All contenders run on the same servers and take turns. So a slow moment of the machine affects all of them.
//!
//! - [`clients`]: this library and other libraries behind one trait
//! - [`cycles`]: measures locks that only one task wants
//! - [`contention`]: measures one lock that many tasks want, and [`processes`] does the same with several processes
//! - [`sale`]: measures one key that hundreds of service replicas want
//! - [`exclusion`]: detects two holders at the same time
//! - [`servers`]: starts servers, counts commands, and finds keys that were left behind
//! - [`distance`]: delays the answers of a server
//! - [`limiter`]: limits the commands per second of a server
//! - [`results`], [`report`], [`figures`]: tables, goals and numbers
//! - [`machine`]: describes the machine

pub mod clients;
pub mod contention;
pub mod cycles;
pub mod distance;
pub mod exclusion;
pub mod figures;
pub mod limiter;
pub mod machine;
pub mod processes;
#[path = "../../lock-runtime/src/quorum/rules/ranking.rs"]
mod ranking;
pub mod report;
pub mod results;
pub mod sale;
pub mod servers;
/// The part of the library that `ranking` imports.
#[path = "../../lock-runtime/src/util"]
mod util {
    pub(crate) mod hash;
}

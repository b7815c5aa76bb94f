//! The test harness: real servers, faults, and a record of which caller held a lock when.
//!
//! - [`servers`]: Redis, PostgreSQL and other servers that a test starts and disrupts, and proxies for them
//! - [`processes`]: other processes, such as the examples
//! - [`cancel`]: drops a future after a given number of polls
//! - [`recorder`]: records which caller held a lock when, in one process or in several
//! - [`leftovers`]: finds what an operation leaves behind: keys, tasks, connections
//! - [`wait`]: waits for a condition, with a deadline
//!
//! Most functions here fail the test with a panic instead of returning an error.

pub mod allocator;
pub mod cancel;
pub mod conflicts;
#[cfg(feature = "drivers")]
pub mod drivers;
pub mod effort;
pub mod http;
pub mod leftovers;
pub mod logs;
pub mod processes;
pub mod recorder;
mod runner;
pub mod servers;
pub mod wait;

pub(crate) use processes::child;
pub use processes::{payments, port, program, replicas, wall_clock};
pub use servers::{
    acl, certificates, cluster, fake_sentinel, fleet, inspect, postgres, prometheus, proxy,
    sentinel, server, version,
};

pub use cancel::dropped_after;
pub use certificates::{Authority, Certificate};
pub use cluster::Cluster;
pub use effort::effort;
pub use fake_sentinel::FakeSentinel;
pub use fleet::{Fleet, NodeFault, cycle, patient_builder, ready};
pub use leftovers::TestNodes;
pub use payments::Payments;
pub use postgres::Postgres;
pub use proxy::{Mode, Proxy};
pub use recorder::Recorder;
pub use runner::require_own_process;
pub use sentinel::SentinelDeployment;
pub use server::{Disk, RedisServer};
pub use wait::{DEADLINE, eventually, eventually_async, eventually_blocking, stays};
pub use wall_clock::WallClock;

/// Runs the code on these pages as doctests.
#[cfg(doctest)]
mod pages {
    #[doc = include_str!("../../README.md")]
    struct Readme;
    #[doc = include_str!("../../lock-runtime/README.md")]
    struct PackageReadme;
    #[doc = include_str!("../../lock-runtime/src/attribute.md")]
    struct Attribute;
    #[doc = include_str!("../../docs/guide/jobs.md")]
    struct Jobs;
    #[doc = include_str!("../../docs/recipes/billing.md")]
    struct Billing;
    #[doc = include_str!("../../docs/recipes/job-patterns.md")]
    struct MoreJobs;
    #[doc = include_str!("../../docs/recipes/mailing.md")]
    struct Mailing;
    #[doc = include_str!("../../docs/guide/locks.md")]
    struct Locks;
    #[doc = include_str!("../../docs/guide/deployment.md")]
    struct Deployment;
    #[doc = include_str!("../../docs/recipes/blocking-work.md")]
    struct BlockingWork;
    #[doc = include_str!("../../docs/recipes/disconnects.md")]
    struct Disconnects;
    #[doc = include_str!("../../docs/recipes/slow-api.md")]
    struct SlowApi;
    #[doc = include_str!("../../docs/recipes/fencing.md")]
    struct Fencing;
    #[doc = include_str!("../../docs/recipes/outbox.md")]
    struct Outbox;
    #[doc = include_str!("../../docs/recipes/lock-patterns.md")]
    struct LockPatterns;
    #[doc = include_str!("../../docs/guide/testing.md")]
    struct Testing;
    #[doc = include_str!("../../docs/recipes/webhooks.md")]
    struct Webhooks;
    #[doc = include_str!("../../docs/reference/stored-results.md")]
    struct StoredResults;
    #[doc = include_str!("../../docs/operations/telemetry.md")]
    struct Telemetry;
}

/// A copy of the example in the attribute's documentation, compiled here as a doctest.
///
/// ```
/// # use lock_runtime::{LockError, distributed_lock};
/// #[distributed_lock(key = "order:{id}", ttl = "8s")]
/// async fn update(id: u64) -> Result<(), LockError> {
///     // No other replica is updating this order right now.
///     Ok(())
/// }
/// ```
#[cfg(doctest)]
struct Attribute;

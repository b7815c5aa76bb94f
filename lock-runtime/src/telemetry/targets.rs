//! The targets of the log lines that `lockctl run` shows or hides. They do not depend on the module that logs a line.

/// A connection to a node is lost or back.
pub const CONNECTION: &str = "lock_runtime::node::redis::managed_connection";
/// A Cluster does not report its slots.
pub const CLUSTER: &str = "lock_runtime::node::redis::cluster";
/// The settings of a manager.
pub const CONFIG: &str = "lock_runtime::config";
/// The settings of a call.
pub const OPTIONS: &str = "lock_runtime::options::check";
/// Likely mistakes in a job's schedule or key.
pub const JOB_MISTAKES: &str = "lock_runtime::jobs::mistakes";
/// A job is called outside `repeat`.
pub const WITHOUT_REPEAT: &str = "lock_runtime::jobs::without_repeat";
/// A release is not confirmed.
pub const RELEASE: &str = "lock_runtime::lease::release";
/// A lock has vanished from Redis.
pub const VANISHED: &str = "lock_runtime::telemetry::losses";
/// A shutdown waits for functions, or stops them.
pub const SHUTDOWN: &str = "lock_runtime::manager::shutdown";

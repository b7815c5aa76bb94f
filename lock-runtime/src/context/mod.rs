//! What all parts of a manager share, whether or not they contact the nodes.

mod lifecycle;
pub(crate) mod replay_log;

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::node::risks::RiskSettings;
use crate::runtime::Runtime;
use crate::telemetry::{Counters, LogTimer};
use crate::token::{LockOwner, Tokens};
use crate::util::time;
use crate::util::wall_clock::WallClock;

pub(crate) use lifecycle::{InProgress, Lifecycle, Origin, wait_until};

use replay_log::ReplayLog;

#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) prefix: Box<str>,
    pub(crate) max_ttl: Duration,
    pub(crate) runtime: Runtime,
    pub(crate) wall_clock: WallClock,
    pub(crate) counters: Counters,
    pub(crate) log_timer: LogTimer,
    pub(crate) lifecycle: Lifecycle,
    /// Limits the database writes that are retried in the background to 16 MiB.
    #[cfg(feature = "remember")]
    pub(crate) late_write_bytes: Arc<tokio::sync::Semaphore>,
    pub(crate) risks: RiskSettings,
    /// Whether no other process can see the nodes.
    pub(crate) is_in_memory: bool,
    /// `None` unless all nodes are [`memory`](crate::memory) nodes, and were added in code.
    pub(crate) test_mode: Option<TestMode>,
    /// Stored next to each owner token, so that operators can identify the holder.
    pub(crate) label: Option<Arc<str>>,
    pub(crate) owner_tokens: Tokens,
}

/// How a manager for tests differs from a real one. None of them checks for edited keys, or delays a `cron` job.
#[derive(Debug)]
pub(crate) enum TestMode {
    InMemory,
    /// Jobs are due even after their `catch_up` window has closed.
    AllJobsDue,
    /// The manager of `assert_replays`, whose jobs are always due too.
    Replay(Arc<ReplayLog>),
    /// Simulates an outage. The nodes never recover, so a call that needs them makes only one attempt.
    Unavailable,
}

impl Context {
    pub(crate) fn new(prefix: &str, max_ttl: Duration, runtime: Runtime) -> Self {
        Self {
            prefix: prefix.into(),
            max_ttl,
            runtime,
            wall_clock: WallClock::System,
            counters: Counters::default(),
            log_timer: LogTimer::default(),
            lifecycle: Lifecycle::default(),
            #[cfg(feature = "remember")]
            late_write_bytes: Arc::new(tokio::sync::Semaphore::new(16 << 20)),
            risks: RiskSettings::default(),
            is_in_memory: false,
            test_mode: None,
            label: None,
            owner_tokens: Tokens::default(),
        }
    }

    /// Returns the current time on the monotonic clock that measures leases.
    pub(crate) fn now(&self) -> Instant {
        if self.runtime.follows_caller {
            time::now().into_std()
        } else {
            Instant::now()
        }
    }

    pub(crate) fn since(&self, earlier: Instant) -> Duration {
        self.now().saturating_duration_since(earlier)
    }

    /// Draws a random owner with the label of this process, for a row in the database.
    pub(crate) fn new_owner(&self) -> Result<LockOwner, getrandom::Error> {
        Ok(self.owner_tokens.fresh(self.label.as_ref())?.owner())
    }

    pub(crate) fn simulates_outage(&self) -> bool {
        matches!(self.test_mode, Some(TestMode::Unavailable))
    }
}

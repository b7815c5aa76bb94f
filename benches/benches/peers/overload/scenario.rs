//! The parameters of the workload.

use std::time::Duration;

use lock_benches::clients::Contender;
use lock_benches::limiter::SCRIPT_COST;

/// The rate at which each limited server handles commands.
pub(super) const COMMANDS_PER_SECOND: u32 = 1000;
/// Plain calls per second. Each call sends a `SET` and a release script to every server.
pub(super) const CAPACITY: f64 = COMMANDS_PER_SECOND as f64 / (1 + SCRIPT_COST) as f64;
pub(super) const TTL: Duration = Duration::from_secs(8);
pub(super) const BODY: Duration = Duration::from_millis(20);
pub(super) const JOB_PERIOD: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub(super) struct Scenario {
    pub(super) contender: Contender,
    pub(super) incident: Incident,
    /// The load before and after the incident, as a share of the capacity.
    pub(super) load: f64,
    pub(super) kind: Kind,
    pub(super) servers: usize,
    pub(super) replicas: usize,
    pub(super) wait: Duration,
    /// Must be below a third of the TTL, because the capacity does not allow for renewals.
    pub(super) body: Duration,
    /// Replaces this library's default.
    pub(super) node_timeout: Option<Duration>,
    pub(super) has_tls: bool,
    /// Whether all replicas also compete for a job and for leadership.
    pub(super) has_job_and_leader: bool,
}

#[derive(Clone, Copy)]
pub(super) enum Incident {
    /// All servers stop for this time.
    Pause(Duration),
    /// All connections are reset at once.
    Reset,
    /// The load rises in steps. Each has a multiple of the capacity, and a duration.
    Surge(&'static [(f64, Duration)]),
    /// Another application keeps work queued for this time. The servers have no rate limit.
    Neighbour(Duration),
}

/// What a call locks, and how.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A key of its own. This is the only kind whose capacity is known in advance.
    Plain,
    /// One of twenty keys.
    HotKeys,
    /// One of five semaphores with ten permits each.
    Semaphores,
    /// Three keys of its own.
    SeveralKeys,
    Fenced,
    Remember,
}

impl Scenario {
    pub(super) const fn new(incident: Incident, load: f64) -> Self {
        Self {
            contender: Contender::Ours,
            incident,
            load,
            kind: Kind::Plain,
            servers: 3,
            replicas: 10,
            wait: Duration::from_secs(2),
            body: BODY,
            node_timeout: None,
            has_tls: false,
            has_job_and_leader: false,
        }
    }

    pub(super) fn with(mut self, change: impl FnOnce(&mut Self)) -> Self {
        change(&mut self);
        self
    }

    pub(super) const fn is_surge(&self) -> bool {
        matches!(self.incident, Incident::Surge(_))
    }
}

//! The types that the table of faults consists of.

use crate::quorum::fault_matrix::fake_server::Response;
use lock_tests::Mode;
use lock_tests::version::is_before_7;
use std::time::Duration;

/// Longer than the default, because test machines are busy.
pub(crate) const NODE_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) const TTL: Duration = Duration::from_millis(1500);

/// A restarted node does not vote for this time.
pub(crate) const MAX_TTL: Duration = Duration::from_secs(3);

/// The `wait` of a request that is expected to fail.
pub(crate) const WAIT: Duration = Duration::from_millis(1500);

/// Every time limit is longer by this, because test machines are busy.
pub(crate) const TOLERANCE: Duration = Duration::from_secs(3);

/// The library repeats an unconfirmed release at least this often while it is connected.
pub(crate) const RELEASE_RETRY: Duration = Duration::from_millis(500);

/// The library closes a connection that is silent for four node timeouts.
const SILENCE_LIMIT: Duration = Duration::from_secs(2);

/// What the manager does when the fault starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The manager does not exist yet.
    Connecting,
    /// The manager is connected and then tries to acquire a lock once.
    Acquiring,
    /// A function runs under a lock.
    Holding,
    /// The manager waits for a lock that another client holds.
    Waiting,
    /// The manager releases a lock.
    Releasing,
}

impl Phase {
    pub(crate) const ALL: [Self; 5] = [
        Self::Connecting,
        Self::Acquiring,
        Self::Holding,
        Self::Waiting,
        Self::Releasing,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Connecting => "connecting",
            Self::Acquiring => "acquiring",
            Self::Holding => "holding",
            Self::Waiting => "waiting",
            Self::Releasing => "releasing",
        }
    }
}

/// How a phase ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Works,
    /// `LockError::NoQuorum`.
    NoQuorum,
    /// `LockError::Busy`.
    Busy,
    /// `LockError::Lost`, because the lease expired.
    Expired,
    /// `LockError::Lost`, because the next renewal found another holder.
    Taken,
    /// `ReleaseError::Unreachable`.
    Unreachable,
    /// `ReleaseError::NotOwner`.
    NotOwner,
    /// The phase never starts, because acquiring the lock already fails with `NoQuorum`.
    NotStarted,
}

impl Outcome {
    /// The text in `docs/design/faults.md`.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Works => "works",
            Self::NoQuorum => "`NoQuorum`",
            Self::Busy => "`Busy`",
            Self::Expired => "`Lost` when it expires",
            Self::Taken => "`Lost` at the next renewal",
            Self::Unreachable => "`Unreachable`",
            Self::NotOwner => "`NotOwner`",
            Self::NotStarted => "–",
        }
    }

    /// How long the phase may take, without [`TOLERANCE`].
    pub(crate) fn time_limit(self, phase: Phase) -> Duration {
        match (self, phase) {
            (Self::Expired | Self::Taken, _) | (Self::Works, Phase::Holding) => TTL,
            (_, Phase::Connecting) => NODE_TIMEOUT + SILENCE_LIMIT,
            _ => NODE_TIMEOUT,
        }
    }
}

/// The expected outcome of each phase.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outcomes {
    pub(crate) connecting: Outcome,
    pub(crate) acquiring: Outcome,
    pub(crate) holding: Outcome,
    pub(crate) waiting: Outcome,
    pub(crate) releasing: Outcome,
}

impl Outcomes {
    pub(crate) const WORKS: Self = Self::all(Outcome::Works);

    /// The faulty nodes cannot do anything.
    pub(crate) const OUTAGE: Self = Self {
        holding: Outcome::Expired,
        releasing: Outcome::Unreachable,
        ..Self::all(Outcome::NoQuorum)
    };

    pub(crate) const fn all(outcome: Outcome) -> Self {
        Self {
            connecting: outcome,
            acquiring: outcome,
            holding: outcome,
            waiting: outcome,
            releasing: outcome,
        }
    }

    pub(crate) fn of(self, phase: Phase) -> Outcome {
        match phase {
            Phase::Connecting => self.connecting,
            Phase::Acquiring => self.acquiring,
            Phase::Holding => self.holding,
            Phase::Waiting => self.waiting,
            Phase::Releasing => self.releasing,
        }
    }
}

/// The reasons that an error may give for a faulty node. One of them must follow the address of the node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reasons {
    /// For a manager that was never connected.
    pub(crate) new: &'static [&'static str],
    /// For a manager that was connected when the fault started.
    pub(crate) connected: &'static [&'static str],
    /// For a manager that has noticed the fault before.
    pub(crate) later: &'static [&'static str],
}

impl Reasons {
    pub(crate) const NONE: Self = Self::always(&[]);

    pub(crate) const fn always(reasons: &'static [&'static str]) -> Self {
        Self {
            new: reasons,
            connected: reasons,
            later: reasons,
        }
    }

    pub(crate) fn in_phase(&self, phase: Phase) -> Vec<&'static str> {
        match phase {
            Phase::Connecting => self.new.to_vec(),
            Phase::Acquiring | Phase::Releasing => self.connected.to_vec(),
            // The error quotes the first renewal after the fault, or a later one.
            Phase::Holding => [self.connected, self.later].concat(),
            Phase::Waiting => self.later.to_vec(),
        }
    }
}

/// When the manager works again after the fault has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recovery {
    /// With the next connection.
    AtOnce,
    /// After the pause that follows a refused login.
    AfterPause,
    /// When the manager has closed the silent connections.
    AfterSilence,
    /// When every lease has expired that the node may have forgotten.
    AfterMaxTtl,
    /// Never, because the manager has a wrong URL.
    NewUrl,
}

impl Recovery {
    pub(crate) fn time_limit(self) -> Duration {
        match self {
            Self::AtOnce | Self::NewUrl => NODE_TIMEOUT,
            Self::AfterPause => NODE_TIMEOUT + Duration::from_secs(2),
            Self::AfterSilence => NODE_TIMEOUT + SILENCE_LIMIT,
            // Redis reports its uptime in whole seconds. Rounding costs up to one second, and the library adds another
            // one.
            Self::AfterMaxTtl => NODE_TIMEOUT + MAX_TTL + Duration::from_secs(2),
        }
    }

    /// The text in `docs/design/faults.md`.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::AtOnce => "at once",
            Self::AfterPause => "within 2s",
            Self::AfterSilence => "after 5 × `node_timeout`",
            Self::AfterMaxTtl => "after `max_ttl` and one or two seconds",
            Self::NewUrl => "after the URL is corrected",
        }
    }
}

/// How a test breaks a node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FaultKind {
    /// The proxy in front of the node changes its mode.
    Network(fn(Phase) -> Mode),
    /// Open connections are reset.
    ResetConnections,
    /// Open connections transport nothing any more, but stay open.
    ForgetConnections,
    /// Open connections are reset, and new ones get no answer.
    DropPackets,
    /// `CLIENT KILL TYPE normal`.
    KillClients,
    /// `SIGKILL`. The server starts again when the fault ends.
    Kill,
    /// `SIGKILL`, and an immediate start without data.
    Restart,
    /// `SIGSTOP`.
    Stop,
    /// `CLIENT PAUSE … WRITE`.
    PauseWrites,
    /// `DEBUG RELOAD` of data that loads slowly.
    LoadData,
    EndlessScript,
    /// `BGSAVE` fails, and the server therefore rejects writes.
    FailingSave,
    /// `maxmemory` is reached, and the server may not evict keys.
    FullMemory,
    /// The server becomes a replica of a primary that does not exist.
    Replica,
    /// The server requires a password, but the manager has none.
    PasswordRequired,
    PasswordChanged,
    /// These ACL rules are applied to the manager's user.
    Permissions(&'static [&'static str]),
    /// `maxclients` is reached.
    TooManyClients,
    /// The key of the lock contains a list.
    ForeignType,
    /// The key of the lock contains the value of another client.
    Overwritten,
    /// The key of the lock is deleted.
    Deleted,
    /// `SCRIPT FLUSH`.
    ScriptFlush,
    /// `FLUSHALL`.
    FlushAll,
    /// The server evicts all keys, with `allkeys-lru`.
    Evict,
    /// The port expects TLS.
    TlsPort,
    /// Another program than Redis listens on the port.
    FakeServer(Response),
    /// The manager's URL contains an unknown host name.
    UnknownName,
    /// The manager has a `rediss://` URL, but the port has no TLS.
    TlsUrl,
}

impl FaultKind {
    /// If the URL is wrong, the fault exists from the start and never ends.
    pub(crate) fn is_in_the_url(self) -> bool {
        matches!(self, Self::UnknownName | Self::TlsUrl)
    }

    /// A connected manager has to connect again because of the fault.
    pub(crate) fn forces_reconnect(self) -> bool {
        matches!(
            self,
            Self::ResetConnections
                | Self::KillClients
                | Self::Kill
                | Self::Restart
                | Self::PasswordRequired
                | Self::PasswordChanged
                | Self::TooManyClients
                | Self::TlsPort
                | Self::FakeServer(_)
        )
    }

    /// The manager cannot read the key that records when the server got its vote. A server that started recently then
    /// has no vote.
    pub(crate) fn hides_vote_marker(self) -> bool {
        match self {
            Self::FlushAll | Self::Evict => true,
            Self::Permissions(rules) => rules.contains(&"resetkeys"),
            _ => false,
        }
    }
}

/// A row of the table.
#[derive(Debug)]
pub(crate) struct Fault {
    /// The text in `docs/design/faults.md`.
    pub(crate) description: &'static str,
    pub(crate) kind: FaultKind,
    /// If a majority of several nodes is faulty.
    pub(crate) majority: Outcomes,
    /// If the only node is faulty.
    pub(crate) single_node: Outcomes,
    /// Replaces `majority` and `single_node` on Redis 6.2.
    pub(crate) redis_6: Option<Outcomes>,
    pub(crate) reasons: Reasons,
    /// Replaces `reasons` on Redis 6.2.
    reasons_redis_6: Option<Reasons>,
    pub(crate) recovery: Recovery,
}

impl Fault {
    pub(crate) const fn new(
        description: &'static str,
        kind: FaultKind,
        outcomes: Outcomes,
        reasons: Reasons,
    ) -> Self {
        Self {
            description,
            kind,
            majority: outcomes,
            single_node: outcomes,
            redis_6: None,
            reasons,
            reasons_redis_6: None,
            recovery: Recovery::AtOnce,
        }
    }

    pub(crate) const fn single_node(mut self, outcomes: Outcomes) -> Self {
        self.single_node = outcomes;
        self
    }

    pub(crate) const fn redis_6(mut self, outcomes: Outcomes) -> Self {
        self.redis_6 = Some(outcomes);
        self
    }

    pub(crate) const fn reasons_redis_6(mut self, reasons: Reasons) -> Self {
        self.reasons_redis_6 = Some(reasons);
        self
    }

    pub(crate) const fn recovery(mut self, recovery: Recovery) -> Self {
        self.recovery = recovery;
        self
    }

    /// Whether a faulty majority votes and responds without the holder's lock, which the holder must report.
    pub(crate) fn is_reported(&self, phase: Phase, nodes: usize) -> bool {
        let removes_lock = match self.kind {
            FaultKind::Overwritten
            | FaultKind::Deleted
            | FaultKind::FlushAll
            | FaultKind::Evict => true,
            FaultKind::Restart => nodes == 1,
            _ => false,
        };
        removes_lock && matches!(phase, Phase::Holding | Phase::Releasing)
    }

    /// The reasons that the tested version of Redis gives.
    pub(crate) fn current_reasons(&self) -> Reasons {
        match self.reasons_redis_6 {
            Some(reasons) if is_before_7() => reasons,
            _ => self.reasons,
        }
    }
}

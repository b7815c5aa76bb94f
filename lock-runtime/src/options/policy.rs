//! Decides how each kind of work acquires its lock, so that `acquire/` and `local_queue/` need not know the kinds.

use std::time::Duration;

use super::{LockSettings, Plan, Role, Storage, Work};
use crate::context::Origin;
use crate::key::LockKey;
use crate::local_queue::HandoverNeeds;
use crate::node::{Lookup, ResultLookup};
use crate::schedule::{Schedule, Timetable};

/// The free memory that a node needs to store a fencing token.
const TOKEN_BYTES: usize = 256;

#[expect(
    clippy::struct_excessive_bools,
    reason = "the policies are independent"
)]
pub(crate) struct Policy<'a> {
    pub(crate) lock: &'a LockSettings,
    /// What the nodes look up before they grant the lock, and return instead if they find it.
    pub(crate) lookup: Option<Lookup>,
    /// Whether the call can use what the lookup finds while another caller holds the lock.
    pub(crate) reads_without_lock: bool,
    /// Whether the call needs a fencing token, because the caller has requested one, or to store a value on the nodes.
    pub(crate) needs_token: bool,
    /// Whether a request for one key also reserves fencing tokens for later handovers.
    pub(crate) reserves_tokens: bool,
    /// Whether the call keeps its turns for earlier keys while a later one is busy, as two stacked attributes would.
    pub(crate) keeps_earlier_turns: bool,
    /// Whether the call goes ahead of others if the servers are overloaded, because it is part of a running function or
    /// no client would retry it.
    pub(crate) has_priority: bool,
    /// See [`Plan::locks_rows`].
    pub(crate) locks_rows: bool,
    /// Whether such calls run one at a time under an enclosing lock.
    pub(crate) needs_slot: bool,
    /// Set if the call is expected to wait for long. It then watches the holder, and does not log its own wait.
    pub(crate) standby: Option<Standby<'a>>,
}

/// When a holder seems stuck: after a `period`, or once the next due time of a `timetable` has passed.
#[derive(Clone, Copy)]
pub(crate) struct Standby<'a> {
    pub(crate) period: Option<Duration>,
    pub(crate) timetable: Option<&'a Timetable>,
    /// How long the holder may have waited for its database before it started.
    pub(crate) start_delay: Duration,
}

impl Plan {
    pub(crate) fn policy(&self) -> Policy<'_> {
        let plain = Policy {
            lock: &self.lock,
            lookup: None,
            reads_without_lock: false,
            needs_token: self.lock.fenced,
            reserves_tokens: true,
            keeps_earlier_turns: false,
            has_priority: self.lock.origin == Origin::Running || self.role != Role::Call,
            locks_rows: self.locks_rows(),
            needs_slot: self.covers_transaction(),
            standby: None,
        };
        match &self.work {
            Work::Plain => plain,
            Work::Job(job) => Policy {
                lookup: job.schedule.map(|schedule| Lookup::Job(schedule.job())),
                needs_token: true,
                has_priority: true,
                standby: Some(Standby {
                    period: job.schedule.and_then(Schedule::period),
                    timetable: job.timetable.as_ref(),
                    start_delay: self.lock.database_timeout() * self.has_transaction().into(),
                }),
                ..plain
            },
            Work::Stored(_) => {
                let needs_token = self.lock.fenced || self.stores_on_nodes();
                let room = needs_token.then_some(TOKEN_BYTES);
                let lookup = match self.storage {
                    Storage::Nodes => ResultLookup::BeforeStoring,
                    Storage::Table | Storage::Transaction => ResultLookup::First { room },
                };
                Policy {
                    lookup: Some(Lookup::Result(lookup)),
                    reads_without_lock: true,
                    needs_token,
                    reserves_tokens: false,
                    keeps_earlier_turns: true,
                    ..plain
                }
            }
        }
    }

    /// Whether a call with a stored result may write that or an in-doubt marker to the nodes.
    fn stores_on_nodes(&self) -> bool {
        match self.storage {
            Storage::Nodes => true,
            Storage::Table => false,
            Storage::Transaction => self.can_write_mark() && self.no_return_error().is_none(),
        }
    }
}

impl Policy<'_> {
    /// Returns the lookup for `key`. Of several keys, only the one that [identifies the call](LockSettings::key) has one.
    pub(crate) fn lookup_at(&self, key: &LockKey) -> Option<Lookup> {
        self.lookup.filter(|_| *key == self.lock.key)
    }

    /// Returns the requirements that the lock for `key` must meet to be handed over to this call.
    pub(crate) fn needs(&self, key: &LockKey) -> HandoverNeeds {
        let lookup = self.lookup_at(key);
        HandoverNeeds {
            ttl: self.lock.ttl,
            fenced: self.lock.fenced,
            origin: self.lock.origin,
            redis_is_optional: self.lock.redis.is_optional(),
            has_priority: self.has_priority,
            // A lookup rules out a handover, because only the nodes can perform it.
            alone: self.lock.keys.len() == 1 && self.lookup.is_none(),
            lookup,
            reads_without_lock: self.reads_without_lock && lookup.is_some(),
        }
    }
}

//! How a lock is acquired and held. One struct has all options, from the call to the release.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::runtime::Handle;

use crate::error::LockError;
use crate::key::{LockKey, PerKey};
use crate::local_queue::Needs;
use crate::node::{Lookup, MOST_PERMITS, Recall};
use crate::quorum::rules::validity;
use crate::quorum::{Origin, Schedule, Tick};
use crate::telemetry::SETTING_LINES;

#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub(crate) struct LockOptions {
    /// The name in logs and metrics.
    pub(crate) name: &'static str,
    /// After [`checked`](Self::checked): sorted, and at least one. All callers take them in this order, so none waits
    /// in a circle.
    pub(crate) keys: PerKey<LockKey>,
    pub(crate) ttl: Duration,
    /// How long to wait. `None`: forever.
    pub(crate) wait: Option<Duration>,
    pub(crate) hold_at_least: Duration,
    pub(crate) extend: bool,
    /// Boxed, because few calls have it, and each guarded future contains the options.
    pub(crate) max_hold: Option<Box<Duration>>,
    pub(crate) on_lost: OnLost,
    /// The function runs in a task of its own, so that it finishes if its caller is dropped.
    pub(crate) finishes: bool,
    /// The function runs in a transaction, and its result is only in the database.
    pub(crate) has_transaction: bool,
    /// The body cannot reach its lease, so it has no point of no return.
    pub(crate) hides_lease: bool,
    pub(crate) body: Body,
    pub(crate) fenced: bool,
    /// The function returns when its release is queued.
    pub(crate) releases_in_background: bool,
    /// How many functions may run at a time. Zero: the number was out of range.
    pub(crate) permits: Option<u16>,
    /// An argument of the function has put a brace into the key.
    pub(crate) has_braces_from_data: bool,
    /// How often the job may succeed. `None`: it runs for each call.
    pub(crate) schedule: Option<Schedule>,
    /// The settings of `cron`, or why they are invalid. A call derives its `schedule` from them.
    pub(crate) cron: Option<Box<Result<Timetable, String>>>,
    pub(crate) origin: Origin,
    pub(crate) remember: Option<Box<Remembering>>,
}

/// What runs under a lock. With several attributes on one function, the body of each later one is the earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    /// The code of the user.
    Code,
    Attributes,
    /// One of the attributes has `transaction`.
    Transaction,
}

/// The due times of a job. They are whole seconds. This is a trait, so that only one module needs the feature `cron`.
pub(crate) trait Calendar:
    fmt::Debug + fmt::Display + Send + Sync + std::panic::RefUnwindSafe
{
    /// The last due time that is not later than this time.
    fn last(&self, time: SystemTime) -> Option<SystemTime>;

    /// The first due time that is later than this time.
    fn next(&self, time: SystemTime) -> Option<SystemTime>;

    #[cfg(feature = "cron")]
    fn in_zone(&self, zone: &str) -> Result<Arc<dyn Calendar>, String>;
}

/// The options of `cron`.
#[derive(Clone, Debug)]
pub(crate) struct Timetable {
    pub(crate) calendar: Arc<dyn Calendar>,
    pub(crate) catch_up: Duration,
}

/// The options of `remember`.
#[derive(Clone, Debug)]
pub(crate) struct Remembering {
    /// How long the nodes keep the result.
    pub(crate) life: Duration,
    /// The hash of the request, or why there is none.
    pub(crate) request_hash: Option<Result<Box<[u8]>, Arc<str>>>,
    /// The template of the key, with `*` for each placeholder.
    pub(crate) template: Option<&'static str>,
}

/// Nodes count in milliseconds, and a timer may be early by a tenth.
const SHORTEST_PERIOD: Duration = Duration::from_millis(100);

/// The patience of `wait = forever`.
const LONGEST_PATIENCE: Duration = Duration::from_secs(24 * 3600);

/// The room for a fencing token on a node.
const TOKEN_BYTES: usize = 256;

/// A longer period is a mistake.
const LONGEST_PERIOD: Duration = Duration::from_secs(366 * 24 * 3600);

/// What happens to a running closure if its lock is lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnLost {
    /// It is stopped at its next `.await`, and the call returns [`LockError::Lost`].
    #[default]
    Cancel,
    /// It runs to its end, and the call returns its result. Another process may run at the same time. Check
    /// [`Lease::is_lost`](crate::Lease::is_lost).
    Continue,
}

impl LockOptions {
    pub(crate) fn new(keys: PerKey<LockKey>) -> Self {
        Self {
            name: "unnamed",
            keys,
            ttl: Duration::ZERO,
            wait: Some(Duration::ZERO),
            hold_at_least: Duration::ZERO,
            extend: true,
            max_hold: None,
            on_lost: OnLost::Cancel,
            finishes: false,
            has_transaction: false,
            hides_lease: false,
            body: Body::Code,
            fenced: false,
            releases_in_background: false,
            permits: None,
            has_braces_from_data: false,
            schedule: None,
            cron: None,
            remember: None,
            origin: Origin::New,
        }
    }

    /// The key that errors and logs name.
    pub(crate) fn first_key(&self) -> LockKey {
        self.keys.first().cloned().unwrap_or_else(|| "".into())
    }

    pub(crate) fn max_hold(&self) -> Option<Duration> {
        self.max_hold.as_deref().copied()
    }

    pub(crate) fn is_job(&self) -> bool {
        self.schedule.is_some() || self.cron.is_some()
    }

    pub(crate) fn timetable(&self) -> Option<&Timetable> {
        self.cron.as_deref()?.as_ref().ok()
    }

    /// Whether the nodes store a fencing token. A record, a result and a mark each have one.
    pub(crate) fn needs_token(&self) -> bool {
        let stores_nothing = self.has_transaction && self.hides_lease;
        self.fenced || self.schedule.is_some() || self.remember.is_some() && !stores_nothing
    }

    /// How long a transaction waits for its turn, and then for its rows.
    pub(crate) fn patience(&self) -> Duration {
        let wait = self.wait.unwrap_or(LONGEST_PATIENCE);
        wait.saturating_add(self.ttl).min(LONGEST_PATIENCE)
    }

    /// What the nodes look for before they grant the lock.
    pub(crate) fn lookup(&self) -> Option<Lookup> {
        if self.remember.is_some() {
            let room = match (self.has_transaction, self.needs_token()) {
                // The attempt knows how much room the nodes need.
                (false, _) => Some(0),
                (true, needs_token) => needs_token.then_some(TOKEN_BYTES),
            };
            return Some(Lookup::Result(Recall::First { room }));
        }
        self.schedule.map(|schedule| Lookup::Job(schedule.job()))
    }

    /// What it needs from a lock that another caller hands over.
    pub(crate) fn needs(&self) -> Needs {
        Needs {
            ttl: self.ttl,
            fenced: self.fenced,
            origin: self.origin,
            // The nodes have to look for a record.
            alone: self.keys.len() == 1 && self.lookup().is_none(),
            lookup: self.lookup(),
        }
    }

    /// The runtime in which a function finishes.
    pub(crate) fn callers_runtime(&self) -> Result<Handle, LockError> {
        Handle::try_current().map_err(|_| LockError::InvalidCall { key: self.first_key(),
reason: "`on_cancel = finish` needs a tokio runtime; call the function in one, or use `on_cancel = stop`".into() })
    }

    fn fault_of_remember(&self) -> Option<String> {
        let Remembering {
            life, request_hash, ..
        } = self.remember.as_deref()?;
        if self.keys.len() > 1 {
            Some(
                "`remember` works with one key; acquire the other locks around this call"
                    .to_owned(),
            )
        } else if !self.hold_at_least.is_zero() {
            Some(
                "`remember` already keeps the function from running again; remove hold_at_least"
                    .to_owned(),
            )
        } else if !(SHORTEST_PERIOD..=LONGEST_PERIOD).contains(life) {
            Some(format!(
                "`remember` is {life:?}, but must be at least {SHORTEST_PERIOD:?} and at most a year"
            ))
        } else {
            let error = request_hash.as_ref()?.as_ref().err()?;
            Some(format!("`request` cannot be serialized: {error}"))
        }
    }

    fn fault_of_permits(&self) -> Option<String> {
        let other = match self.permits? {
            permits if !(1..=MOST_PERMITS).contains(&permits) => {
                return Some(format!("`permits` must be from 1 to {MOST_PERMITS}"));
            }
            _ if self.keys.len() > 1 => "several keys",
            _ if self.remember.is_some() => "`remember`",
            _ if self.has_transaction => "`transaction`",
            _ if self.is_job() => "a schedule",
            _ if self.fenced => "`fenced`",
            _ => return None,
        };
        Some(format!(
            "`permits` cannot be combined with {other}; take the permit around this call, under another key"
        ))
    }

    /// Checks the options, and adapts them to the manager.
    pub(crate) fn checked(mut self, max_ttl: Duration) -> Result<Self, LockError> {
        self.keys.sort_unstable();
        self.keys.dedup();
        let key = self.first_key();
        if self.keys.is_empty() {
            return Err(LockError::invalid_key(&key, "no key was given"));
        }
        for key in &self.keys {
            if let Some(reason) = key.fault() {
                return Err(LockError::invalid_key(key, reason));
            }
        }
        if let Some(Schedule::Tick(Tick { number: None, .. })) = self.schedule {
            let reason = "it is negative; use a number that grows, or a time after 1970".into();
            return Err(LockError::InvalidTick { key, reason });
        }
        let fault_of_cron = self.cron.as_deref().and_then(|cron| cron.as_ref().err());
        if let Some(reason) = fault_of_cron
            .cloned()
            .or_else(|| self.fault_of_permits())
            .or_else(|| self.fault_of_remember())
        {
            return Err(LockError::InvalidCall {
                key,
                reason: reason.into(),
            });
        }
        if self.releases_in_background && (self.remember.is_some() || self.is_job()) {
            let reason = "a job or a result is stored by the release, so it has to be confirmed; remove `release = background`".into();
            return Err(LockError::InvalidCall { key, reason });
        }
        if self.finishes {
            self.callers_runtime()?;
        }
        let (ttl, keep) = (self.ttl, self.hold_at_least);
        let mut setting = "ttl";
        let reason = if ttl.is_zero() {
            "it is missing or too short; use seconds".to_owned()
        } else if ttl > max_ttl && !self.extend {
            format!(
                "{ttl:?} is longer than max_ttl ({max_ttl:?}); let the lock be renewed (`extend`), use a shorter ttl, or raise \
                 max_ttl in all services"
            )
        } else if validity::usable(whole_millis(ttl)).is_none() {
            let drift = validity::drift(ttl);
            format!(
                "{ttl:?} is too short, because clocks may differ by {drift:?} in that time; use seconds"
            )
        } else if self.is_job() && self.keys.len() > 1 {
            setting = "schedule";
            "a job works with one key; use one lock for the job, and acquire the others around it"
                .to_owned()
        } else if self.is_job() && !keep.is_zero() {
            setting = "hold_at_least";
            "the schedule already keeps the job from running again; remove hold_at_least".to_owned()
        } else if let Some(Schedule::Every(every)) = self.schedule
            && (every < SHORTEST_PERIOD || every > LONGEST_PERIOD)
        {
            setting = "schedule";
            format!(
                "`every` is {every:?}, but must be at least {SHORTEST_PERIOD:?} and at most a year"
            )
        } else if keep > max_ttl {
            setting = "hold_at_least";
            format!(
                "hold_at_least ({keep:?}) is longer than max_ttl ({max_ttl:?}); raise max_ttl in all services"
            )
        } else if let Some(most) = self.max_hold().filter(|most| *most < ttl.min(max_ttl)) {
            format!(
                "it is longer than max_hold ({most:?}); use a shorter ttl, or a longer max_hold"
            )
        } else if let Some(most) = self.max_hold().filter(|most| *most < keep) {
            setting = "hold_at_least";
            format!(
                "hold_at_least ({keep:?}) is longer than max_hold ({most:?}); shorten hold_at_least, or raise max_hold"
            )
        } else {
            if ttl > max_ttl && SETTING_LINES.may_log(self.name, "ttl").is_some() {
                let name = self.name;
                tracing::warn!(
                    name,
                    ?ttl,
                    ?max_ttl,
                    "ttl is longer than max_ttl, so max_ttl is used, and the lock is renewed"
                );
            }
            self.ttl = whole_millis(ttl.min(max_ttl));
            return Ok(self);
        };
        Err(LockError::InvalidTtl {
            key,
            setting,
            reason: reason.into(),
        })
    }
}

/// Nodes count in milliseconds.
fn whole_millis(time: Duration) -> Duration {
    Duration::from_millis(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_TTL: Duration = Duration::from_secs(60);

    fn options(keys: &[&str], ttl: Duration) -> LockOptions {
        let keys = keys.iter().map(|key| LockKey::from(*key)).collect();
        LockOptions {
            ttl,
            ..LockOptions::new(keys)
        }
    }

    #[test]
    fn a_ttl_is_checked_before_anything_is_sent() {
        let check = |ttl| {
            let options = LockOptions {
                extend: false,
                ..options(&["k"], ttl)
            };
            options.checked(MAX_TTL)
        };
        for ttl in [
            Duration::ZERO,
            Duration::from_nanos(1),
            Duration::from_millis(2),
            Duration::from_secs(61),
            Duration::MAX,
        ] {
            let error = check(ttl).expect_err("an invalid TTL");
            assert!(
                matches!(error, LockError::InvalidTtl { .. }),
                "{ttl:?}: {error}"
            );
        }
        for millis in 3..=1000 {
            let ttl = Duration::from_millis(millis);
            assert_eq!(check(ttl).expect("a valid TTL").ttl, ttl);
        }
    }

    #[test]
    fn keys_are_sorted_and_unique() {
        let options = options(&["b", "a", "b"], MAX_TTL).checked(MAX_TTL);
        assert_eq!(
            options.expect("valid keys").keys[..],
            ["a".into(), "b".into()]
        );
    }

    #[test]
    fn invalid_keys_and_times_have_different_errors() {
        for keys in [&[" "][..], &["a", ""], &[]] {
            let error = options(keys, MAX_TTL).checked(MAX_TTL);
            let error = error.expect_err("an invalid key");
            assert!(matches!(error, LockError::InvalidKey { .. }), "{error}");
        }
        let second = Duration::from_secs(1);
        let keeps = |hold_at_least, max_hold: Option<Duration>| LockOptions {
            hold_at_least,
            max_hold: max_hold.map(Box::new),
            ..options(&["k"], second)
        };
        for options in [
            options(&["k"], Duration::ZERO),
            keeps(Duration::MAX, None),
            keeps(second * 3, Some(second * 2)),
            keeps(Duration::ZERO, Some(second / 2)),
        ] {
            let error = options.checked(MAX_TTL).expect_err("contradicting times");
            assert!(matches!(error, LockError::InvalidTtl { .. }), "{error}");
        }
    }
}

//! The request settings other than `ttl` and `wait`. They are in this module so that rustdoc lists them after `acquire`
//! and `run`.

use std::time::Duration;

use crate::manager::LockRequest;
use crate::options::{OnLost, RedisUse};

impl<R> LockRequest<R> {
    /// Waits indefinitely for the lock, even through outages.
    pub fn wait_forever(mut self) -> Self {
        self.options.wait = None;
        self
    }

    /// Sets the name used in logs and metrics. The default is `unnamed`.
    ///
    /// Use one name per call site and never a lock key, because each name creates new time series.
    pub fn name(mut self, name: &'static str) -> Self {
        self.options.name = name;
        self
    }

    /// Turns the lock into a semaphore that admits up to `permits` concurrent holders, from 1 to 1,024.
    ///
    /// [`Lease::permit`](crate::Lease::permit) returns the index of the acquired permit. A request without this option
    /// takes only permit 0, so it does not exclude holders of the other permits.
    ///
    /// With a number out of range, or with several keys, `fenced`, `remember`, a transaction or a schedule, the call
    /// returns [`InvalidCall`](crate::LockError::InvalidCall). Take the permit inside the body of such a call instead.
    ///
    /// Each permit is an ordinary lock, and permit 0 is the plain key. A rollout that adds or changes `permits`
    /// therefore never admits more calls than the larger of the two limits. A waiting process repeatedly queries all
    /// permits, so hundreds of them put noticeable load on the servers.
    #[doc(alias("semaphore", "concurrency_limit"))]
    pub fn permits(mut self, permits: impl TryInto<u16>) -> Self {
        self.options.permits = Some(permits.try_into().unwrap_or(0));
        self
    }

    /// Requests a fencing token, available from [`Lease::fence`](crate::Lease::fence). This is off by default because
    /// it adds work for the servers.
    #[doc(alias("fencing_token", "fencing token"))]
    pub fn fenced(mut self, fenced: bool) -> Self {
        self.options.fenced = fenced;
        self
    }

    /// Limits how long the lock can be held. After this duration, the lock is lost regardless of renewals.
    ///
    /// It must not be shorter than the TTL or `hold_at_least`. By default, there is no limit.
    #[doc(alias = "lock_at_most_for")]
    pub fn max_hold(mut self, max_hold: Duration) -> Self {
        self.options.max_hold = Some(Box::new(max_hold));
        self
    }

    /// Sets what happens to the closure passed to [`run`](#method.run) if the lock is lost. By default, it is
    /// cancelled.
    pub fn on_lost(mut self, on_lost: OnLost) -> Self {
        self.options.on_lost = on_lost;
        self
    }

    /// Keeps the lock for at least this long after it is acquired, even if it is released sooner.
    ///
    /// The duration must not exceed the manager's `max_ttl`. If the process dies, the lock still expires after its TTL.
    /// For a job, use `cron` or [`every`](LockRequest::every) instead.
    #[doc(alias = "lock_at_least_for")]
    pub fn hold_at_least(mut self, hold_at_least: Duration) -> Self {
        self.options.hold_at_least = Some(Box::new(hold_at_least));
        self
    }

    /// Sets whether the lock is renewed every third of the TTL. The default is `true`.
    ///
    /// To limit how long a lock is held, prefer [`max_hold`](Self::max_hold).
    #[doc(alias("auto_renew", "watchdog"))]
    pub fn extend(mut self, extend: bool) -> Self {
        self.options.extend = extend;
        self
    }

    /// Makes [`run`](#method.run) return as soon as the release is queued, which saves one of two round trips.
    ///
    /// Other processes can briefly find the lock busy afterwards, but this manager does not. Call
    /// [`shutdown`](crate::LockManager::shutdown) before the process exits, or the lock may remain until its TTL
    /// expires.
    ///
    /// The manager tracks up to 4,096 background releases, and at most one across the permits of a key. Beyond that, or
    /// if two keys hash to the same slot, a call waits for its release. Failed background releases are counted in the
    /// metrics but not logged.
    ///
    /// With a schedule, or with `remember` but no transaction, the call returns
    /// [`InvalidCall`](crate::LockError::InvalidCall).
    pub fn release_in_background(mut self) -> Self {
        self.options.releases_in_background = true;
        self
    }

    /// Lets the call proceed while Redis is down, by having its [`transaction`](Self::transaction) keep the rows for
    /// its keys locked.
    ///
    /// This is the attribute's `redis = optional`. The closure must not pause for longer than the TTL between two
    /// statements, because PostgreSQL then ends the transaction.
    ///
    /// Without a transaction, or with `every`, `fenced` or `hold_at_least`, the call returns
    /// [`InvalidCall`](crate::LockError::InvalidCall).
    pub fn redis_is_optional(mut self) -> Self {
        self.options.redis = self.options.redis.max(RedisUse::Optional);
        self
    }
}

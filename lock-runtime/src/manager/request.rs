//! A request for a lock: its options, and the call.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use super::{LockManager, ManagerInner};
use crate::error::LockError;
use crate::key::{LockKey, PerKey};
use crate::options::{Body, LockOptions, OnLost};

/// A request for a lock. Created by [`LockManager::lock`](crate::LockManager::lock) and
/// [`LockManager::lock_all`](crate::LockManager::lock_all).
///
/// After `cron`, [`every`](Self::every) or [`tick`](Self::tick), it is a `LockRequest<Once>`. Such a job can only be
/// [`run`](Self::run), because a successful run leaves a record.
///
/// ```
/// # use std::time::Duration;
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let locks = lock_runtime::LockManager::in_memory();
/// let request = locks.lock("order:1").ttl(Duration::from_secs(8)).wait(Duration::from_secs(2));
/// let key = request.name("ship").run(|lease| async move { lease.key().to_owned() }).await?;
/// assert_eq!(key, "order:1");
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a request does nothing until it is acquired or run"]
pub struct LockRequest<R = Always> {
    /// `None`: the installed manager.
    manager: Option<Arc<ManagerInner>>,
    pub(crate) options: LockOptions,
    runs: PhantomData<R>,
}

/// A [`LockRequest`] that runs for each call.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Always;

/// The request of a guarded function.
#[doc(hidden)]
pub fn request(name: &'static str, keys: impl IntoIterator<Item = LockKey>) -> LockRequest {
    LockRequest::new(None, keys.into_iter().collect()).name(name)
}

impl LockRequest {
    pub(crate) fn new(manager: Option<Arc<ManagerInner>>, keys: PerKey<LockKey>) -> Self {
        Self {
            manager,
            options: LockOptions::new(keys),
            runs: PhantomData,
        }
    }
}

impl<R> LockRequest<R> {
    pub(crate) fn typed<T>(self) -> LockRequest<T> {
        LockRequest {
            manager: self.manager,
            options: self.options,
            runs: PhantomData,
        }
    }

    /// For the argument `manager` of the attribute.
    #[doc(hidden)]
    pub fn manager(mut self, manager: &LockManager) -> Self {
        self.manager = Some(Arc::clone(&manager.inner));
        self
    }

    /// For the attribute: the key of a job or of `remember` has this form. Each `*` is the text of an argument.
    #[doc(hidden)]
    pub fn template(mut self, template: &'static str) -> Self {
        let braces = |text: &str| text.matches(['{', '}']).count();
        let is_in_braces = template.starts_with('{') && template.ends_with('}');
        self.options.has_braces_from_data =
            !is_in_braces && braces(self.options.first_key().as_str()) > braces(template);
        if let Some(remember) = &mut self.options.remember {
            remember.template = Some(template);
        }
        self
    }

    /// For the attribute: it has no argument `lease`.
    #[doc(hidden)]
    pub fn without_lease(mut self) -> Self {
        self.options.hides_lease = true;
        self
    }

    /// For the attribute: its body is an earlier attribute of the same function.
    #[doc(hidden)]
    pub fn around_attribute(mut self, has_transaction: bool) -> Self {
        self.options.body = if has_transaction {
            Body::Transaction
        } else {
            Body::Attributes
        };
        self
    }

    /// For the attribute: an earlier attribute of the same function has a schedule.
    #[doc(hidden)]
    pub fn around_job(mut self) -> Self {
        self.options.is_around_job = true;
        self
    }

    /// If this process dies, the nodes free the lock after this time.
    ///
    /// The default is 30 seconds. It is at most `max_hold`, `max_ttl`, and half of a job's period and of its `catch_up`. There is
    /// no default with `extend(false)` or `hold_at_least`.
    ///
    /// If it is longer than `max_ttl` of the manager, `max_ttl` is used, because the lock is renewed. Without renewal,
    /// this is an error.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.options.ttl = ttl;
        self
    }

    /// How long to wait for a busy lock, or for nodes that do not answer. By default, there is one attempt.
    ///
    /// Callers of one manager queue in the order in which they asked, and only the first one asks the nodes. It makes a
    /// last attempt when its time is over, so its answer may come one `node_timeout` later. After a split vote, it can
    /// take about twelve.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.options.wait = Some(wait);
        self
    }

    /// Waits until the lock is acquired, even through outages.
    pub fn wait_forever(mut self) -> Self {
        self.options.wait = None;
        self
    }

    /// Keeps the lock for at least this time, even if it is released sooner. At most `max_ttl` of the manager. If the
    /// process dies, the lock ends after its TTL. For a job, use `cron` or [`every`](LockRequest::every) instead.
    pub fn hold_at_least(mut self, hold_at_least: Duration) -> Self {
        self.options.hold_at_least = hold_at_least;
        self
    }

    /// Whether the lock is renewed each time a third of the TTL has passed. Default: yes. To limit the time of a lock, prefer
    /// [`max_hold`](Self::max_hold).
    pub fn extend(mut self, extend: bool) -> Self {
        self.options.extend = extend;
        self
    }

    /// The lock is lost after this time, even if it was renewed. It must not be shorter than the TTL or
    /// `hold_at_least`. Default: no limit.
    pub fn max_hold(mut self, max_hold: Duration) -> Self {
        self.options.max_hold = Some(Box::new(max_hold));
        self
    }

    /// What happens to the closure of [`run`](Self::run) if the lock is lost. By default, it is stopped.
    pub fn on_lost(mut self, on_lost: OnLost) -> Self {
        self.options.on_lost = on_lost;
        self
    }

    /// Adds a fencing token, which [`Lease::fence`](crate::Lease::fence) returns. Default: no, because it is more work for the servers.
    pub fn fenced(mut self, fenced: bool) -> Self {
        self.options.fenced = fenced;
        self
    }

    /// [`run`](Self::run) returns when its release is queued, which saves one of two round trips.
    ///
    /// Another process can find the lock busy for a moment after that, but this manager does not. Call
    /// [`shutdown`](crate::LockManager::shutdown) before the process exits, or the lock can stay for its TTL. With a schedule, or with
    /// `remember` and no transaction, this gives [`LockError::InvalidCall`].
    ///
    /// The manager tracks up to 4,096 background releases, and at most one for all permits of a key. If it cannot track a release, that call
    /// waits for it. A background release that fails is counted in the metrics, but not logged.
    pub fn release_in_background(mut self) -> Self {
        self.options.releases_in_background = true;
        self
    }

    /// The [`transaction`](Self::transaction) keeps the rows of its keys locked, so the call also works while Redis is down.
    /// This is `redis = optional` of the attribute.
    ///
    /// The closure must not pause for longer than the TTL between two statements, because the database then ends the transaction.
    /// Without a transaction, or with `every`, `fenced` or `hold_at_least`, this gives [`LockError::InvalidCall`].
    pub fn redis_is_optional(mut self) -> Self {
        self.options.redis_is_optional = true;
        self
    }

    /// Lets so many callers hold the lock at a time, from 1 to 1,024. [`Lease::permit`](crate::Lease::permit) says which permit a caller has.
    ///
    /// A request without this takes only permit 0, and does not exclude the others. Another number, several keys,
    /// `fenced`, `remember`, a transaction or a schedule give [`LockError::InvalidCall`].
    pub fn permits(mut self, permits: impl TryInto<u16>) -> Self {
        self.options.permits = Some(permits.try_into().unwrap_or(0));
        self
    }

    /// The name in logs and metrics. Use one name for each place in your code, and never a key, because each name
    /// creates new time series. Default: `unnamed`.
    pub fn name(mut self, name: &'static str) -> Self {
        self.options.name = name;
        self
    }

    pub(crate) fn find_manager(&self) -> Result<Arc<ManagerInner>, LockError> {
        match &self.manager {
            Some(manager) => Ok(Arc::clone(manager)),
            None => Ok(super::installed()?.inner),
        }
    }
}

//! This library and other libraries behind one trait. Each one is used as its documentation recommends.

mod distributed_lock_redis;
mod ours;
mod raw;
mod redlock;
mod rslock;
mod tokio_mutex;

pub use ours::Ours;
use ours::Way;

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

/// The TTL of every lock. It is the default of `distributed-lock-redis`.
pub const TTL: Duration = Duration::from_secs(30);

/// How long a call can take before it counts as failed.
pub const TIMEOUT: Duration = Duration::from_secs(6);

/// The longest pause between two attempts. The actual pause is random.
const MAX_PAUSE: Duration = Duration::from_millis(10);

/// The result of a call. An error is a text.
pub type Reply<T> = Pin<Box<dyn Future<Output = Result<T, String>> + Send>>;

/// A lock of any contender.
#[must_use]
pub struct HeldLock(Box<dyn FnOnce() -> Reply<()> + Send>);

impl HeldLock {
    fn new<F>(release: impl FnOnce() -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<(), String>> + Send + 'static,
    {
        Self(Box::new(move || Box::pin(release())))
    }

    /// Releases the lock. Fails after [`TIMEOUT`].
    ///
    /// # Errors
    ///
    /// Returns the error of the contender.
    pub async fn release(self) -> Result<(), String> {
        with_timeout((self.0)()).await
    }
}

impl fmt::Debug for HeldLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HeldLock")
    }
}

/// A connected contender.
pub trait Client: Send + Sync {
    /// Tries to acquire a lock with the default settings. Some contenders try several times. Returns `None` if the lock
    /// is busy.
    fn acquire(&self, key: String) -> Reply<Option<HeldLock>>;

    /// Waits for the lock without a limit.
    fn wait(&self, key: String) -> Reply<HeldLock>;

    /// Tries to acquire the lock once.
    fn try_acquire(&self, key: String) -> Reply<Option<HeldLock>> {
        self.acquire(key)
    }

    /// Acquires and releases a free lock in one call, and returns when it had the lock. Returns `None` if the contender
    /// is measured with [`Self::acquire`] and a release.
    fn run(&self, _key: &str) -> Option<Reply<Instant>> {
        None
    }

    /// Returns when the work of all dropped calls has ended.
    fn finish(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(std::future::ready(()))
    }
}

/// Waits for a reply. Fails after [`TIMEOUT`].
///
/// # Errors
///
/// Returns the error of the reply.
pub async fn with_timeout<T>(reply: Reply<T>) -> Result<T, String> {
    let reply = timeout(TIMEOUT, reply).await;
    reply.unwrap_or_else(|_| Err(format!("no answer in {TIMEOUT:?}")))
}

/// Acquires a lock that no other task wants. Fails after [`TIMEOUT`].
///
/// # Errors
///
/// Returns the error of the contender, or an error if the lock is busy.
pub async fn acquire(client: &dyn Client, key: String) -> Result<HeldLock, String> {
    let held = with_timeout(client.acquire(key)).await?;
    held.ok_or_else(|| "a free lock was not granted".to_owned())
}

/// Repeats an attempt until it succeeds. This is for contenders that cannot wait for a lock.
fn repeat(
    mut attempt: impl FnMut() -> Reply<Option<HeldLock>> + Send + 'static,
    max_pause: Duration,
) -> Reply<HeldLock> {
    Box::pin(async move {
        loop {
            if let Some(held) = attempt().await? {
                return Ok(held);
            }
            if !max_pause.is_zero() {
                sleep(max_pause.mul_f64(fastrand::f64())).await;
            }
        }
    })
}

/// A library, or a way to use it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Contender {
    /// This library.
    Ours,
    /// This library with `run`, which guards a body as the attribute does.
    OursRun,
    /// The same, but a call does not wait for its release.
    OursBackground,
    /// This library with fencing tokens.
    OursFenced,
    /// The crate `redis`. It waits for the answers of all nodes.
    RawAll,
    /// The crate `redis`. It waits for a majority only, so it can leave keys behind.
    RawMajority,
    /// The crate `redis` with a queue in the process, so that only one task asks the nodes.
    RawQueued,
    /// `rslock` with its default of three attempts, and up to 200 ms between them.
    Rslock,
    /// `rslock` with up to 10 ms between its attempts.
    RslockQuick,
    /// `redlock`. It blocks, so it runs on separate threads.
    Redlock,
    /// `distributed-lock-redis`. Its caller tries again after up to 10 ms.
    DistributedLockRedis,
    /// A mutex in this process.
    TokioMutex,
}

impl Contender {
    const ALL: [Self; 12] = [
        Self::Ours,
        Self::OursRun,
        Self::OursBackground,
        Self::OursFenced,
        Self::RawAll,
        Self::RawMajority,
        Self::RawQueued,
        Self::Rslock,
        Self::RslockQuick,
        Self::Redlock,
        Self::DistributedLockRedis,
        Self::TokioMutex,
    ];

    /// The name for tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ours => "lock-runtime",
            Self::OursRun => "lock-runtime, default",
            Self::OursBackground => "lock-runtime, background",
            Self::OursFenced => "lock-runtime, fenced",
            Self::RawAll => "redis, all answers",
            Self::RawMajority => "redis, majority",
            Self::RawQueued => "redis, local queue",
            Self::Rslock => "rslock",
            Self::RslockQuick => "rslock, 10 ms",
            Self::Redlock => "redlock",
            Self::DistributedLockRedis => "distributed-lock-redis",
            Self::TokioMutex => "tokio Mutex",
        }
    }

    /// Finds a contender by its [`Self::name`].
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|contender| contender.name() == name)
    }

    /// Connects to all nodes. They must be up.
    pub async fn connect(self, urls: &[String]) -> Arc<dyn Client> {
        match self {
            Self::Ours => Arc::new(Ours::connect(urls).await),
            Self::OursRun => Arc::new(Ours::connect(urls).await.with_way(Way::Run)),
            Self::OursBackground => Arc::new(Ours::connect(urls).await.with_way(Way::Background)),
            Self::OursFenced => Arc::new(Ours::connect(urls).await.fenced()),
            Self::RawAll => Arc::new(raw::Raw::connect(urls).await.waiting_for_all()),
            Self::RawMajority => Arc::new(raw::Raw::connect(urls).await),
            Self::RawQueued => Arc::new(raw::Queued::connect(urls).await),
            Self::Rslock => Arc::new(rslock::Rslock::new(urls)),
            Self::RslockQuick => Arc::new(rslock::Rslock::new(urls).quick()),
            Self::Redlock => Arc::new(redlock::Redlock::new(urls)),
            Self::DistributedLockRedis => {
                Arc::new(distributed_lock_redis::DistributedLockRedis::connect(urls).await)
            }
            Self::TokioMutex => Arc::new(tokio_mutex::TokioMutex::default()),
        }
    }
}

impl From<Contender> for &'static str {
    fn from(contender: Contender) -> Self {
        contender.name()
    }
}

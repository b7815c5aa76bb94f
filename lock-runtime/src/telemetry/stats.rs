//! The counters of [`LockManager::stats`](crate::LockManager::stats).

use std::sync::atomic::{AtomicU64, Ordering};

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident),+ $(,)?) => {
        /// Counters for a manager's activity since it was built. Returned by
        /// [`LockManager::stats`](crate::LockManager::stats).
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct Stats {
            $($(#[$doc])* pub $name: u64,)+
        }

        #[derive(Debug, Default)]
        pub(crate) struct Counters {
            $(pub(crate) $name: Counter,)+
        }

        impl Counters {
            pub(crate) fn read(&self) -> Stats {
                Stats { $($name: self.$name.get(),)+ }
            }
        }
    };
}

counters! {
    /// Locks acquired. A call with several keys counts once.
    acquired,
    /// Locks handed over by another task in this process without contacting the nodes. They are included in `acquired`.
    handed_over,
    /// Calls that failed because another caller held the lock.
    busy,
    /// Calls that failed because too few nodes responded.
    no_quorum,
    /// Split votes, in which concurrent callers competed and none initially reached a quorum.
    split_votes,
    /// Calls that lost a lock before its release, other than by a shutdown. Each counts once. This includes a call that
    /// succeeded although its lock had vanished from a majority of the nodes.
    lost,
    /// Functions and leases stopped at the end of a shutdown's grace period.
    stopped,
    /// Functions cancelled partway through because their caller was dropped or their tokio runtime ended.
    cancelled,
    /// Database commits and `on_cancel = finish` functions that failed or panicked after their caller was dropped, or
    /// whose tokio runtime ended first.
    failed_without_caller,
    /// `remember` results that the quorum or the database did not confirm in time. Their functions may run again.
    results_unconfirmed,
    /// Releases that no quorum confirmed, or that came too late.
    releases_unconfirmed,
    /// Releases that were abandoned on at least one node because too many were queued or the lock had expired.
    releases_abandoned,
}

#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    pub(crate) fn add(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

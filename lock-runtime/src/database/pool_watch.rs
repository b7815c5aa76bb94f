//! Detects the end of a pool, after which a new pool can get its address.

use std::fmt;

use futures_util::FutureExt;

/// Watches a pool without keeping it or its connections alive.
pub struct PoolWatch(Box<dyn FnMut() -> bool + Send>);

impl PoolWatch {
    /// `has_ended` must return `true` before another pool can get the same address.
    pub fn new(has_ended: impl FnMut() -> bool + Send + 'static) -> Self {
        Self(Box::new(has_ended))
    }

    /// Watches a future that completes when the pool is closed or dropped.
    pub fn until(end: impl Future<Output = ()> + Unpin + Send + 'static) -> Self {
        let mut end = futures_util::future::maybe_done(end);
        Self::new(move || (&mut end).now_or_never().is_some())
    }

    pub fn has_ended(&mut self) -> bool {
        self.0()
    }
}

impl fmt::Debug for PoolWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PoolWatch").finish_non_exhaustive()
    }
}

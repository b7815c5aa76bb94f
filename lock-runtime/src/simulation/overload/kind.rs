//! The kinds of call that a fleet can receive.

use std::time::Duration;

use crate::{LockError, LockManager, LockRequest};

const HOUR: Duration = Duration::from_hours(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Plain,
    Fenced,
    SeveralKeys,
    Permits,
    Nested,
    Job,
    #[cfg(feature = "remember")]
    Remember,
    #[cfg(feature = "remember")]
    NoReturn,
}

impl Kind {
    /// Whether a body that has succeeded must not run again for its key.
    pub(super) fn runs_once(self) -> bool {
        match self {
            Self::Plain | Self::Fenced | Self::SeveralKeys | Self::Permits | Self::Nested => false,
            Self::Job => true,
            #[cfg(feature = "remember")]
            Self::Remember | Self::NoReturn => true,
        }
    }

    /// Makes one call. `configure` is applied to each of its lock requests.
    pub(super) async fn call(
        self,
        locks: &LockManager,
        key: &str,
        configure: impl Fn(LockRequest) -> LockRequest,
        body: impl Future<Output = Result<(), LockError>> + Send + 'static,
    ) -> Result<(), LockError> {
        let lock = configure(locks.lock(key));
        match self {
            Self::Plain => lock.run(|_| body).await?,
            Self::Fenced => lock.fenced(true).run(|_| body).await?,
            Self::SeveralKeys => {
                let keys = ["a", "b", "c"].map(|part| format!("{part}-{key}"));
                configure(locks.lock_all(keys)).run(|_| body).await?
            }
            Self::Permits => lock.permits(5).run(|_| body).await?,
            Self::Nested => {
                let inner = configure(locks.lock(format!("inner-{key}")));
                let outer = async {
                    body.await?;
                    inner.run(|_| async {}).await
                };
                lock.run(|_| outer).await?
            }
            Self::Job => lock.every(HOUR).run(|_| body).await?,
            #[cfg(feature = "remember")]
            Self::Remember => lock.remember(HOUR).run(|_| body).await?.map(drop),
            #[cfg(feature = "remember")]
            Self::NoReturn => {
                let call = lock.remember(HOUR).run(|lease| async move {
                    lease.point_of_no_return().await?;
                    body.await
                });
                call.await?.map(drop)
            }
        }
    }
}

//! Caches a source's latest credentials and refreshes them in the background, so that connections wait only for the
//! first fetch.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use redis::RedisConnectionInfo;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

use super::Credentials;
use super::source::{Source, Worker};
use crate::node::connect_error::{ConnectError, DownCause};
use crate::node::redis::connection::{Drivers, visible, without_password};
use crate::telemetry::{RecentReasons, log, report};
use crate::util::time::{Backoff, between};

/// The timeout for fetching credentials from a source.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The minimum and maximum backoff before fetching again after a failure, or after unchanged or rejected credentials.
const FETCH_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// The latest credentials. `None` until the first fetch finishes, and an error only while no fetch has ever succeeded.
type Latest = Option<Result<Credentials, Arc<str>>>;

/// A subscription to rotating credentials. Each clone tracks which credentials it has seen. The default value has no
/// source and never changes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Feed {
    latest: Option<watch::Receiver<Latest>>,
    refused: Arc<Notify>,
}

impl Feed {
    /// Spawns a task that refreshes the credentials until the last clone of the feed is dropped.
    pub(crate) fn start(source: Source, node: &Arc<str>, drivers: &Drivers) -> Self {
        let (sender, latest) = watch::channel(None);
        let refused = Arc::new(Notify::new());
        drivers.spawn(refresh(
            source,
            Arc::clone(node),
            sender,
            Arc::clone(&refused),
        ));
        Self {
            latest: Some(latest),
            refused,
        }
    }

    /// Returns the URL's connection settings with the latest credentials applied, waiting for the first fetch if
    /// necessary. Expiry is not checked here, because only the server can decide it.
    pub(crate) async fn login(
        &mut self,
        url: &RedisConnectionInfo,
    ) -> Result<RedisConnectionInfo, ConnectError> {
        let Some(latest) = &mut self.latest else {
            return Ok(url.clone());
        };
        match latest.wait_for(Option::is_some).await.as_deref() {
            Ok(Some(Ok(credentials))) => Ok(credentials.applied_to(url)),
            Ok(Some(Err(reason))) => {
                Err(DownCause::NoCredentials.because(format!("no credentials: {reason}")))
            }
            Ok(None) | Err(_) => Err("the lock manager has stopped".into()),
        }
    }

    /// Waits until [`login`](Self::login) has a new result. Never completes if there is no source.
    pub(crate) async fn changed(&mut self) {
        if let Some(latest) = &mut self.latest
            && latest.changed().await.is_ok()
        {
            return;
        }
        pending::<()>().await;
    }

    /// Requests an early refresh, because a server has rejected the credentials.
    pub(crate) fn request_refresh(&self) {
        self.refused.notify_one();
    }
}

async fn refresh(
    source: Source,
    node: Arc<str>,
    latest: watch::Sender<Latest>,
    refused: Arc<Notify>,
) {
    let interval = source.interval();
    let mut worker = Worker::new(source);
    let backoff = || Backoff::new(FETCH_BACKOFF.0, FETCH_BACKOFF.1.min(interval));
    let mut retry_backoff = backoff();
    let mut rejection_backoff = backoff();
    let mut logged = RecentReasons::default();
    let mut last: Option<Credentials> = None;
    while !latest.is_closed() {
        let credentials = match worker.fetch(FETCH_TIMEOUT).await {
            Ok(credentials) => credentials,
            Err(reason) => {
                let mut reason: Arc<str> = visible(&reason).into();
                match &last {
                    Some(last) => {
                        reason = without_password(
                            reason,
                            &last.applied_to(&RedisConnectionInfo::default()),
                        );
                    }
                    None => drop(latest.send_replace(Some(Err(Arc::clone(&reason))))),
                }
                if logged.admit(&reason) {
                    let node = Arc::clone(&node);
                    report(
                        move || log!(warn, %node, %reason, "cannot get new credentials for a lock node"),
                    );
                }
                sleep(retry_backoff.next()).await;
                continue;
            }
        };
        // Add jitter, so that processes that started together do not all reauthenticate at once.
        let refresh_delay = credentials
            .lifetime
            .map_or(interval, |lifetime| between(lifetime / 4, lifetime / 3));
        if last
            .as_ref()
            .is_none_or(|last| !last.is_same_login(&credentials))
        {
            retry_backoff = backoff();
            latest.send_replace(Some(Ok(credentials.clone())));
            last = Some(credentials);
        }
        // Back off while nothing changes, because a caching provider can return the same token until it expires.
        let due = sleep(refresh_delay.max(retry_backoff.next()));
        let early = async {
            refused.notified().await;
            sleep(rejection_backoff.next()).await;
        };
        if matches!(select(pin!(due), pin!(early)).await, Either::Left(_)) {
            rejection_backoff = backoff();
        }
    }
}

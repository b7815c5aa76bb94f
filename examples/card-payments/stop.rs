//! Graceful shutdown, shared by the services in `docs/recipes/card-payments.md`.

use std::time::Duration;

use lock_runtime::{LockManager, stop_signal};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use crate::shop::Shop;

/// How long after the signal running work is cancelled. By default, Kubernetes kills the process after 30 seconds.
const DEADLINE: Duration = Duration::from_secs(25);

/// How much of that time the server gets to close its connections.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the server gets to send the responses of the last payments.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs `server`, which must stop on [`stop_signal`], and then shuts down the lock manager.
///
/// Unlike `LockManager::serve`, this also waits for payments that are between two guarded functions.
pub(crate) async fn serve_then_shut_down<E: Into<anyhow::Error> + Send + 'static>(
    server: impl Future<Output = Result<(), E>> + Send + 'static,
    shop: &Shop,
    locks: &LockManager,
) -> anyhow::Result<()> {
    let signal = stop_signal()?;
    let mut server = JoinSet::from_iter([server]);
    let mut outcome = Ok(Ok(()));
    let mut until_server_ends = async || {
        if let Some(ended) = server.join_next().await {
            outcome = ended;
        }
    };
    tokio::select! { () = signal => {}, () = until_server_ends() => {} }
    let deadline = Instant::now() + DEADLINE;

    // This wait is short, because a connection may never end.
    let _ = timeout(DRAIN_TIMEOUT, until_server_ends()).await;
    // A card payment takes one lock to charge and another to book, and `shutdown` would reject the second.
    let _ = timeout_at(deadline, shop.until_idle()).await;
    // The recovery job may still be charging a card, so give it the rest of the time.
    let stopped = locks.shutdown(deadline - Instant::now()).await.stopped;
    let _ = timeout(RESPONSE_TIMEOUT, until_server_ends()).await;

    anyhow::ensure!(stopped == 0, "{stopped} payments were stopped halfway");
    outcome?.map_err(Into::into)
}

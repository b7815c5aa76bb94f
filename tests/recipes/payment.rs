//! The function that all three services of `docs/payments.md` call.

use std::time::Duration;

use lock_runtime::{LockError, LockManager, distributed_lock};
use serde::{Deserialize, Serialize};
use tokio::signal;

use crate::shop::{Shop, ShopError};

#[distributed_lock(key = "pay:{customer}:{key}", ttl = "8s", wait = "5s", remember = "24h", request = &order)]
pub(crate) async fn pay(
    shop: Shop,
    customer: u64,
    key: String,
    order: Order,
) -> Result<Receipt, PayError> {
    // After a crash or an `Err`, this runs again. The provider and the database detect that by this id.
    let id = format!("{customer}:{key}");
    let charge = shop.charge(&id, order.cents).await?;
    shop.book_and_commit(&id, charge).await?;
    Ok(Receipt { charge })
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Order {
    pub(crate) cents: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Receipt {
    pub(crate) charge: u64,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum PayError {
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Shop(#[from] ShopError),
}

/// Ends after `SIGTERM` (Ctrl-C on Windows), when all running payments have ended. Kubernetes waits for 30 seconds.
pub(crate) fn drained(locks: LockManager) -> std::io::Result<impl Future<Output = ()>> {
    #[cfg(unix)]
    let mut terminate = signal::unix::signal(signal::unix::SignalKind::terminate())?;
    #[cfg(windows)]
    let mut terminate = signal::windows::ctrl_c()?;
    Ok(async move {
        terminate.recv().await;
        let stopped = locks.shutdown(Duration::from_secs(25)).await.stopped;
        if stopped > 0 {
            eprintln!("{stopped} payments were stopped halfway");
        }
    })
}

//! The job that closes orders after a crash, a missing webhook or an expired reservation.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use lock_runtime::{LockManager, distributed_lock};
use sqlx::{PgPool, query_scalar};
use tokio::sync::Semaphore;

use crate::checkout::refresh;
use crate::shop::Shop;

/// The minimum interval between the job's checks of one order. Checks count towards Stripe's rate limit.
const CHECK_EACH_ORDER_EVERY: Duration = Duration::from_mins(1);
const ORDERS_PER_RUN: usize = 10;

/// The maximum number of concurrent checks on this replica, so that tasks do not pile up while Stripe is slow.
const MAX_TASKS: usize = 50;

/// An order is overdue if it is still open this long after it expired.
const OVERDUE_AFTER: Duration = Duration::from_mins(5);

pub struct Recovery {
    shop: Shop,
    locks: LockManager,
    tasks: Arc<Semaphore>,
}

impl Recovery {
    pub fn new(shop: Shop, locks: LockManager) -> Self {
        let tasks = Arc::new(Semaphore::new(MAX_TASKS));
        Self { shop, locks, tasks }
    }

    /// Refreshes up to `ORDERS_PER_RUN` open orders that are due for a check. Each gets its own task, so that a slow
    /// one does not delay the others.
    #[distributed_lock(key = "job:orders", ttl = "8s", every = "1s", max_hold = "20s")]
    pub async fn refresh_open_orders(&self) -> Result<()> {
        let sql = "UPDATE orders SET checked = now() WHERE id IN (
                     SELECT id FROM orders WHERE state = 'open' AND checked < now() - $1
                     AND (intent IS NOT NULL OR expires < now())
                     ORDER BY checked LIMIT $2 FOR NO KEY UPDATE SKIP LOCKED) RETURNING id";
        let limit = i64::try_from(self.tasks.available_permits().min(ORDERS_PER_RUN))?;
        let due = query_scalar(sql).bind(CHECK_EACH_ORDER_EVERY).bind(limit);
        for id in due.fetch_all(&self.shop.db).await? {
            let permit = Arc::clone(&self.tasks).acquire_owned().await?;
            let shop = self.shop.clone();
            // `scope` is needed because a spawned task does not inherit its caller's lock manager.
            tokio::spawn(self.locks.scope(async move {
                if let Err(error) = refresh(shop, id).await {
                    tracing::warn!(order = id, "order is still open: {error:#}");
                }
                drop(permit);
            }));
        }
        Ok(())
    }
}

/// Returns the number of overdue orders as a Prometheus gauge. The count comes from the database, because the job may
/// be running on another replica.
pub async fn metrics(db: &PgPool) -> Result<String> {
    let sql = "SELECT count(*) FROM orders WHERE state = 'open' AND expires < now() - $1";
    let overdue: i64 = query_scalar(sql).bind(OVERDUE_AFTER).fetch_one(db).await?;
    Ok(format!(
        "# TYPE checkout_overdue_orders gauge\ncheckout_overdue_orders {overdue}\n"
    ))
}

//! Reads an order for a page that polls it, without using up Stripe's rate limit.

use std::time::Duration;

use anyhow::Result;
use lock_runtime::distributed_lock;
use tokio::time::timeout;

use crate::order::{Order, Outcome, State};
use crate::{checkout, shop::Shop};

pub async fn read(shop: Shop, order: &Order) -> Outcome {
    if order.state != State::Open || order.intent.is_none() && !order.expired {
        return order.stored();
    }
    let fresh = timeout(Duration::from_secs(2), refresh(shop, order.id)).await;
    order.or_stored(fresh.unwrap_or_else(|late| Err(late.into())))
}

/// Updates the order from Stripe, subject to `throttle`. Waits briefly for the lock in case a webhook holds it, but
/// returns `Busy` during a slow payment.
#[distributed_lock(
    key = "order:{id}",
    ttl = "8s",
    wait = "500ms",
    max_hold = "2m",
    on_cancel = finish,
)]
async fn refresh(shop: Shop, id: i64) -> Result<Outcome> {
    throttle(id).await?;
    checkout::settle(&shop, id).await
}

/// Succeeds at most once every three seconds per order, across all replicas.
#[distributed_lock(key = "order-poll:{id}", ttl = "8s", hold_at_least = "3s")]
async fn throttle(id: i64) -> Result<()> {
    Ok(())
}

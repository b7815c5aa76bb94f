//! `--lock-only`: sells without a transaction, so that `scripts/load` can test the lock alone. Delete this file in your copy.
//!
//! In this mode, a crash between a sale's two writes leaves it incomplete, and results are not stored in the database.

use std::sync::Arc;
use std::time::Duration;

use lock_runtime::{IdempotencyKey, distributed_lock};
use tokio::time::sleep;

use crate::shop::{CheckoutError, Declined, Order, Sale, Shop, book, prepare};

#[distributed_lock(
    key = "product:{order.product_id}",
    ttl = "5s",
    wait = "2s",
    on_cancel = finish,
    manager = shop.locks,
)]
pub(crate) async fn checkout(
    shop: Arc<Shop>,
    order: Order,
) -> Result<Result<Sale, Declined>, CheckoutError> {
    let outcome = prepare(&mut *shop.pool.acquire().await?, &order).await?;
    if let Ok(sale) = &outcome {
        // Widen the race window: without the lock, another process could now read the same stock.
        sleep(Duration::from_millis(20)).await;
        book(&mut *shop.pool.acquire().await?, sale).await?;
    }
    Ok(outcome)
}

/// The stock is protected by the lock of `checkout`.
#[distributed_lock(
    idempotency_key = "lock-only:{order.user_id}:{id}",
    ttl = "5s",
    wait = "3s",
    remember = "24h",
    request = &order,
    manager = shop.locks
)]
pub(crate) async fn checkout_once(
    shop: Arc<Shop>,
    id: IdempotencyKey,
    order: Order,
) -> Result<Result<Sale, Declined>, CheckoutError> {
    checkout(shop, order).await
}

//! `--lock-only`: sells without a transaction, so that `scripts/load` can test the lock alone. Delete this file in your copy.
//!
//! In this mode, a crash between a sale's two writes leaves it incomplete, and results are not stored in the database.

use std::sync::Arc;
use std::time::Duration;

use lock_runtime::distributed_lock;
use tokio::time::sleep;

use crate::shop::{CheckoutError, Order, Sale, Shop, book, prepare};

#[distributed_lock(
    key = "product:{order.product_id}",
    ttl = "5s",
    wait = "2s",
    on_cancel = finish,
    manager = shop.locks,
)]
pub(crate) async fn checkout(shop: Arc<Shop>, order: Order) -> Result<Sale, CheckoutError> {
    let sale = prepare(&mut *shop.pool.acquire().await?, &order).await?;
    // Widen the race window: without the lock, another process could now read the same stock.
    sleep(Duration::from_millis(20)).await;
    book(&mut *shop.pool.acquire().await?, sale).await
}

/// The stock is protected by the lock of `checkout`.
#[distributed_lock(
    idempotency_key = "checkout:{order.user_id}:{idempotency_key}",
    ttl = "5s",
    wait = "3s",
    remember = "24h",
    request = &order,
    name = "checkout",
    manager = shop.locks
)]
pub(crate) async fn checkout_once(
    shop: Arc<Shop>,
    idempotency_key: String,
    order: Order,
) -> Result<Sale, CheckoutError> {
    checkout(shop, order).await
}

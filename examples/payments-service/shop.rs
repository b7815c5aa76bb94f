//! Sells products. The lock allows only one sale per product at a time, and the transaction makes each sale atomic.
//!
//! With `redis = optional`, the transaction also acts as a lock, so sales continue while Redis is down.

use std::sync::Arc;

use lock_runtime::{LockError, LockManager, distributed_lock};
use serde::{Deserialize, Serialize};
use sqlx::{AnyConnection, AnyPool};

use crate::store;

pub(crate) struct Shop {
    pub(crate) locks: LockManager,
    pub(crate) pool: AnyPool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Order {
    pub(crate) product_id: i64,
    /// The customer. This example has no authentication, so a client can send any id. A real service would take the id
    /// from a session or a token.
    pub(crate) user_id: i64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Sale {
    product_id: i64,
    user_id: i64,
    /// The remaining stock.
    stock: i64,
}

#[derive(Debug)]
pub(crate) enum CheckoutError {
    NoSuchProduct,
    SoldOut,
    Lock(LockError),
    Database(sqlx::Error),
}

impl Shop {
    /// Sells one item. Once started, the sale runs to completion even if the client disconnects.
    #[distributed_lock(
        key = "product:{order.product_id}",
        ttl = "5s",
        wait = "5s",
        max_hold = "30s",
        on_cancel = finish,
        database = self.pool,
        transaction = tx,
        redis = optional,
        manager = self.locks
    )]
    pub(crate) async fn checkout(self: Arc<Self>, order: Order) -> Result<Sale, CheckoutError> {
        let sale = prepare(tx, &order).await?;
        book(tx, sale).await
    }

    /// Sells one item per idempotency key. The result is committed with the sale, and returned to retries for 24 hours.
    ///
    /// The idempotency key includes the customer, so that no one gets another customer's result.
    #[distributed_lock(
        key = "product:{order.product_id}",
        idempotency_key = "checkout:{order.user_id}:{idempotency_key}",
        ttl = "5s",
        wait = "5s",
        max_hold = "30s",
        remember = "24h",
        request = &order,
        name = "checkout",
        database = self.pool,
        transaction = tx,
        redis = optional,
        manager = self.locks
    )]
    pub(crate) async fn checkout_once(
        self: Arc<Self>,
        idempotency_key: String,
        order: Order,
    ) -> Result<Sale, CheckoutError> {
        let sale = prepare(tx, &order).await?;
        book(tx, sale).await
    }
}

/// Checks the stock and returns the sale to be booked, without writing anything.
pub(crate) async fn prepare(db: &mut AnyConnection, order: &Order) -> Result<Sale, CheckoutError> {
    match store::stock(db, order.product_id).await? {
        None => Err(CheckoutError::NoSuchProduct),
        Some(..=0) => Err(CheckoutError::SoldOut),
        Some(stock) => Ok(Sale {
            product_id: order.product_id,
            user_id: order.user_id,
            stock: stock - 1,
        }),
    }
}

pub(crate) async fn book(db: &mut AnyConnection, sale: Sale) -> Result<Sale, CheckoutError> {
    store::write_stock(db, sale.product_id, sale.stock).await?;
    store::write_sale(db, sale.product_id, sale.user_id, sale.stock).await?;
    Ok(sale)
}

impl From<LockError> for CheckoutError {
    fn from(error: LockError) -> Self {
        Self::Lock(error)
    }
}

impl From<sqlx::Error> for CheckoutError {
    fn from(error: sqlx::Error) -> Self {
        Self::Database(error)
    }
}

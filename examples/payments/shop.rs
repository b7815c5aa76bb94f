//! Sells a product. The lock lets one sale of a product run at a time. The transaction commits all of a sale, or nothing.
//!
//! With `redis = optional`, the transaction is also the lock. So sales continue while Redis is down.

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
    /// A stand-in for authentication: here, a client can name any customer. A real service takes it from a session or a token.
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
    /// Sells one piece. A sale that has begun is completed, even if the client disconnects.
    #[distributed_lock(
        key = "product:{order.product_id}",
        ttl = "5s",
        wait = "2s",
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

    /// Sells one piece for each idempotency key. The result is committed with the sale, and a retry gets it.
    ///
    /// The customer is a part of the key, so that no customer gets the result of another one. The result is
    /// stored under the first key. The second key is the lock of `checkout`.
    #[distributed_lock(
        keys = ["checkout:{order.user_id}:{idempotency_key}", "product:{order.product_id}"],
        ttl = "5s",
        wait = "3s",
        remember = "24h",
        request = &order,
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

/// Checks the stock, and writes nothing.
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

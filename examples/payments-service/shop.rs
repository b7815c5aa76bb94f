//! Sells products. The lock allows only one sale per product at a time, and the transaction makes each sale atomic.
//!
//! With `redis = optional`, the transaction also acts as a lock, so sales continue while Redis is down.

use std::sync::Arc;

use lock_runtime::{IdempotencyKey, LockError, LockManager, distributed_lock};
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

/// A final refusal, which a retry gets too.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Declined {
    NoSuchProduct,
    SoldOut,
}

#[derive(Debug)]
pub(crate) enum CheckoutError {
    /// Without `once_per`, only an error rolls the transaction back.
    Declined(Declined),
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
        sell(tx, &order).await?.map_err(CheckoutError::Declined)
    }

    /// Sells one item per idempotency key. The result is committed with the sale, and returned to retries for a year.
    ///
    /// The template includes the customer, so that no one gets another customer's result.
    #[distributed_lock(
        key = "product:{order.product_id}",
        once_per = "checkout:{order.user_id}:{id}",
        ttl = "5s",
        database = self.pool,
        transaction = tx,
        redis = optional,
        manager = self.locks
    )]
    pub(crate) async fn checkout_once(
        self: Arc<Self>,
        id: IdempotencyKey,
        order: Order,
    ) -> Result<Result<Sale, Declined>, CheckoutError> {
        sell(tx, &order).await
    }
}

async fn sell(
    tx: &mut AnyConnection,
    order: &Order,
) -> Result<Result<Sale, Declined>, CheckoutError> {
    let outcome = prepare(tx, order).await?;
    if let Ok(sale) = &outcome {
        book(tx, sale).await?;
    }
    Ok(outcome)
}

/// Checks the stock and returns the sale to be booked, without writing anything.
pub(crate) async fn prepare(
    db: &mut AnyConnection,
    order: &Order,
) -> sqlx::Result<Result<Sale, Declined>> {
    Ok(match store::stock(db, order.product_id).await? {
        None => Err(Declined::NoSuchProduct),
        Some(..=0) => Err(Declined::SoldOut),
        Some(stock) => Ok(Sale {
            product_id: order.product_id,
            user_id: order.user_id,
            stock: stock - 1,
        }),
    })
}

pub(crate) async fn book(db: &mut AnyConnection, sale: &Sale) -> sqlx::Result<()> {
    store::write_stock(db, sale.product_id, sale.stock).await?;
    store::write_sale(db, sale.product_id, sale.user_id, sale.stock).await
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

//! Your own code: who the customer is, and what happens when an order is placed, paid or canceled.

use std::time::Duration;

use anyhow::Result;
use sqlx::{PgConnection, PgPool, query, query_scalar};

use crate::order::Order;
use crate::stripe::Stripe;

/// How long an unpaid order reserves its item.
const RESERVATION: Duration = Duration::from_mins(15);

#[derive(Clone)]
pub struct Shop {
    /// Identifies this shop in the metadata of its Stripe payments, because other shops may share the Stripe account.
    pub id: String,
    pub db: PgPool,
    pub stripe: Stripe,
}

/// **A stand-in that authenticates no one.** It reads the bearer token as the customer's number,
/// so replace it with your own session check. Until then, the service rejects live keys.
///
/// Return `Ok(None)` for an invalid token, which gets 401. An error gets a 5xx status, so that a
/// database outage does not sign customers out.
#[allow(clippy::unused_async, reason = "a real login queries the database")]
pub async fn authenticate(_db: &PgPool, token: &str) -> Result<Option<i64>> {
    Ok(token.parse().ok())
}

pub enum Placed {
    Order(i64),
    SoldOut,
    NoSuchProduct,
}

/// Reserves one item at the product's price. This is the only place where an order may be refused.
pub async fn place(db: &PgPool, customer: i64, product: i64) -> Result<Placed> {
    let sql = "WITH item AS (
                 UPDATE products SET stock = stock - 1 WHERE id = $1 AND stock > 0 RETURNING cents)
               INSERT INTO orders (product, customer, cents, expires)
               SELECT $1, $2, cents, now() + $3 FROM item RETURNING id";
    let insert = query_scalar(sql).bind(product).bind(customer);
    if let Some(id) = insert.bind(RESERVATION).fetch_optional(db).await? {
        return Ok(Placed::Order(id));
    }
    let known = query("SELECT FROM products WHERE id = $1").bind(product);
    Ok(match known.fetch_optional(db).await? {
        Some(_) => Placed::SoldOut,
        None => Placed::NoSuchProduct,
    })
}

/// Ships a paid order, in a transaction that commits once per order. The card is already charged, so do not refuse the
/// order here: an error only postpones fulfilment. Write only through `tx`, and send emails through an outbox table.
pub async fn fulfil(tx: &mut PgConnection, order: &Order) -> Result<()> {
    let ship = query("INSERT INTO shipments (order_id) VALUES ($1)");
    ship.bind(order.id).execute(tx).await?;
    Ok(())
}

/// Restocks the item that `place` reserved, in a transaction that commits once per canceled order.
pub async fn release(tx: &mut PgConnection, order: &Order) -> Result<()> {
    let restock = query("UPDATE products SET stock = stock + 1 WHERE id = $1");
    restock.bind(order.product).execute(tx).await?;
    Ok(())
}

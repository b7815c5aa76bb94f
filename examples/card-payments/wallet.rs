//! A balance in your own database. A card payment tops it up, and other payments debit it.

use anyhow::Result;
use lock_runtime::distributed_lock;
use sqlx::PgConnection;

use crate::payment::{Outcome, Payment};
use crate::shop::Shop;

/// Debits the wallet. This shares its idempotency key and `name` with the card recipe, because a payment must take effect
/// once whichever way it is paid.
#[distributed_lock(
    key = "account:{payment.customer}",
    idempotency_key = "pay:{payment.id}",
    ttl = "8s",
    wait = "5s",
    max_hold = "30s",
    remember = "365d",
    request = &payment,
    database = shop.db,
    transaction = tx,
    redis = optional,
    name = "charge",
)]
pub(crate) async fn pay_from_balance(shop: Shop, payment: Payment) -> Result<Outcome> {
    open_wallet(tx, payment.customer).await?;
    let debit =
        sqlx::query("UPDATE wallets SET cents = cents - $2 WHERE customer = $1 AND cents >= $2")
            .bind(payment.customer)
            .bind(payment.cents)
            .execute(&mut *tx)
            .await?;
    if debit.rows_affected() == 0 {
        return Ok(Outcome::Declined);
    }
    book_debit(tx, &payment).await
}

pub(crate) async fn top_up(tx: &mut PgConnection, payment: &Payment) -> Result<()> {
    open_wallet(tx, payment.customer).await?;
    sqlx::query("UPDATE wallets SET cents = cents + $2 WHERE customer = $1")
        .bind(payment.customer)
        .bind(payment.cents)
        .execute(tx)
        .await?;
    Ok(())
}

/// Creates the customer's wallet if it is missing. For demonstration, each wallet starts with 10,000 cents.
async fn open_wallet(tx: &mut PgConnection, customer: i64) -> Result<()> {
    sqlx::query("INSERT INTO wallets VALUES ($1, 10000) ON CONFLICT DO NOTHING")
        .bind(customer)
        .execute(tx)
        .await?;
    Ok(())
}

/// Records the debit as a completed payment. Do not call other services here, because a rollback cannot undo such calls.
async fn book_debit(tx: &mut PgConnection, payment: &Payment) -> Result<Outcome> {
    let number: i64 = sqlx::query_scalar("SELECT nextval('debit_numbers')")
        .fetch_one(&mut *tx)
        .await?;
    let outcome = Outcome::Charge(number.try_into()?);
    sqlx::query("INSERT INTO payments (id, customer, cents, outcome) VALUES ($1, $2, $3, $4)")
        .bind(&payment.id)
        .bind(payment.customer)
        .bind(payment.cents)
        .bind(serde_json::to_string(&outcome)?)
        .execute(tx)
        .await?;
    Ok(outcome)
}

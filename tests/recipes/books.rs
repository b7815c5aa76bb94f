//! The rows that a card payment writes before and after its charge. The tables are in `schema.sql`.

use anyhow::{Context, Result, ensure};
use sqlx::PgPool;

use super::payment::{Payment, Receipt, Refusal};

/// Commits the attempt, and returns the receipt if the payment is booked already. After `Ok(None)`, the caller may charge.
///
/// The limit here has to be shorter than the life of the provider's key, by more than a call can take. It suits keys that
/// last for 6 hours. If your provider keeps its keys for less time, lower the limit.
pub(crate) async fn attempt(db: &PgPool, payment: &Payment) -> Result<Option<Receipt>> {
    let upsert = sqlx::query_as(concat!(
        "INSERT INTO attempts (id, request) VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET id = excluded.id ",
        "RETURNING request = $2, began > now() - interval '5 hours', (SELECT receipt FROM bookings WHERE id = $1)",
    ));
    let request = serde_json::to_string(payment)?;
    let row = async {
        // The pool can return a connection with an open transaction, which a single statement would not commit.
        let mut tx = db.begin().await?;
        let row = upsert
            .bind(&payment.id)
            .bind(request)
            .fetch_one(&mut *tx)
            .await?;
        tx.commit().await.map(|()| row)
    };
    let row = row.await;
    let (is_same, is_recent, receipt): (bool, bool, Option<String>) = row.context(Refusal(503))?;
    ensure!(is_same, Refusal(422));
    if let Some(receipt) = receipt {
        return Ok(Some(serde_json::from_str(&receipt)?));
    }
    ensure!(
        is_recent,
        "payment {} is too old to repeat, and may have a charge; look it up at the provider",
        payment.id
    );
    Ok(None)
}

/// Only one call of a payment gets `Ok`, even if Redis has lost the lock and the mark.
///
/// Call it after `point_of_no_return`, because a lost lock then cannot stop the body between this commit and the charge.
pub(crate) async fn begin_charge(db: &PgPool, payment: &Payment) -> Result<()> {
    let update = "UPDATE attempts SET charge_began = now() WHERE id = $1 AND charge_began IS NULL";
    let update = sqlx::query(update).bind(&payment.id);
    let mut tx = db.begin().await?;
    let is_first = update.execute(&mut *tx).await?.rows_affected() == 1;
    tx.commit().await?;
    ensure!(
        is_first,
        "payment {} is in doubt, because another call has begun its charge; look it up at the provider",
        payment.id
    );
    Ok(())
}

/// Two calls can book the same charge. Commit further work together with this row, and only if the row is new.
pub(crate) async fn book(db: &PgPool, payment: &Payment, receipt: Receipt) -> Result<Receipt> {
    let mut tx = db.begin().await?;
    sqlx::query("INSERT INTO bookings VALUES ($1, $2, $3, $4) ON CONFLICT (id) DO NOTHING")
        .bind(&payment.id)
        .bind(payment.customer)
        .bind(payment.cents)
        .bind(serde_json::to_string(&receipt)?)
        .execute(&mut *tx)
        .await?;
    tx.commit().await?;
    Ok(receipt)
}

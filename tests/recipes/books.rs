//! The rows that a card payment writes before and after its charge. The tables are in `schema.sql`.

use anyhow::{Context, Result, ensure};
use sqlx::PgPool;

use crate::payment::{Payment, Receipt, Refusal};

/// Commits the attempt, and returns the receipt if the payment is booked already. After `Ok(None)`, the caller may charge.
///
/// The provider's key and the mark of a point of no return last for 24 hours. The limit here has to be shorter, by more
/// than a call can take. If your provider keeps its keys for less time, lower the limit.
pub(crate) async fn attempt(db: &PgPool, payment: &Payment) -> Result<Option<Receipt>> {
    let upsert = sqlx::query_as(concat!(
        "INSERT INTO attempts (id, request) VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET id = excluded.id ",
        "RETURNING request = $2, began > now() - interval '23 hours', (SELECT receipt FROM bookings WHERE id = $1)",
    ));
    let request = serde_json::to_string(payment)?;
    let row = upsert.bind(&payment.id).bind(request).fetch_one(db).await;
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

/// Two calls can book the same charge. Commit further work together with this row, and only if the row is new.
pub(crate) async fn book(db: &PgPool, payment: &Payment, receipt: Receipt) -> Result<Receipt> {
    sqlx::query("INSERT INTO bookings VALUES ($1, $2, $3, $4) ON CONFLICT (id) DO NOTHING")
        .bind(&payment.id)
        .bind(payment.customer)
        .bind(payment.cents)
        .bind(serde_json::to_string(&receipt)?)
        .execute(db)
        .await?;
    Ok(receipt)
}

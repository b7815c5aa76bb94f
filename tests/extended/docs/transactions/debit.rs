use lock_runtime::{IdempotencyKey, distributed_lock};
use sqlx::{PgPool, query};

#[derive(Debug, serde::Serialize, serde::Deserialize)]
enum Declined {
    LowBalance,
}

#[distributed_lock(
    key = "account:{customer}",         // one debit per account at a time
    once_per = "debit:{customer}:{id}", // a retry gets the first result
    database = db,
    transaction = tx,
)]
async fn debit(
    db: PgPool,
    customer: i64,
    id: IdempotencyKey,
    cents: u32,
) -> anyhow::Result<Result<(), Declined>> {
    query("INSERT INTO debits (customer, idempotency_key) VALUES ($1, $2)")
        .bind(customer)
        .bind(id.as_str())
        .execute(&mut *tx)
        .await?;

    let update = query("UPDATE accounts SET cents = cents - $2 WHERE id = $1 AND cents >= $2")
        .bind(customer)
        .bind(i64::from(cents))
        .execute(&mut *tx)
        .await?;
    if update.rows_affected() == 0 {
        return Ok(Err(Declined::LowBalance));
    }

    Ok(Ok(()))
}

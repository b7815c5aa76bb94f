use lock_runtime::{IdempotencyKey, distributed_lock};
use sqlx::{PgPool, query};

/// Returns `false` if the balance is too low.
#[distributed_lock(
    key = "account:{customer}",                  // one debit per account at a time
    idempotency_key = "payment:{customer}:{id}", // a retry gets the first result
    remember = "365d",
    request = &(&id, cents),                     // rejects the result of another id or amount
    database = db,
    transaction = tx,                            // the result commits with the writes
    redis = optional,                            // row locks take over if Redis is down
    ttl = "8s",
    wait = "5s",
    max_hold = "30s",                            // frees the lock if the database stops responding
)]
async fn debit(db: PgPool, customer: i64, id: IdempotencyKey, cents: u32) -> anyhow::Result<bool> {
    let update = query("UPDATE accounts SET cents = cents - $2 WHERE id = $1 AND cents >= $2")
        .bind(customer)
        .bind(i64::from(cents))
        .execute(&mut *tx)
        .await?;
    let paid = update.rows_affected() == 1;

    query("INSERT INTO debits (customer, idempotency_key, paid) VALUES ($1, $2, $3)")
        .bind(customer)
        .bind(id.as_str())
        .bind(paid)
        .execute(&mut *tx)
        .await?;

    Ok(paid)
}

use lock_runtime::distributed_lock;

/// Returns `false` if the balance is too low.
#[distributed_lock(
    key = "account:{customer}",
    idempotency_key = "debit:{customer}:{idempotency_key}",
    ttl = "8s", wait = "5s", max_hold = "30s",
    remember = "365d", request = &(idempotency_key, cents),
    database = db, transaction = tx, redis = optional,
)]
async fn debit(db: sqlx::PgPool, customer: i64, idempotency_key: uuid::Uuid, cents: u32) -> anyhow::Result<bool> {
    let update = sqlx::query("UPDATE accounts SET cents = cents - $2 WHERE id = $1 AND cents >= $2");
    let paid = update.bind(customer).bind(i64::from(cents)).execute(&mut *tx).await?.rows_affected() == 1;
    let insert = sqlx::query("INSERT INTO debits (customer, idempotency_key, paid) VALUES ($1, $2, $3)");
    insert.bind(customer).bind(idempotency_key).bind(paid).execute(tx).await?;
    Ok(paid)
}

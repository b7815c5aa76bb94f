use lock_runtime::{IdempotencyKey, distributed_lock};

/// Returns `false` if the balance is too low or the recipient does not exist.
#[distributed_lock(
    keys = ["account:{from}", "account:{to}"],
    idempotency_key = "transfer:{from}:{id}",
    ttl = "8s",
    wait = "5s",
    max_hold = "30s",
    remember = "365d",
    request = &(&id, to, cents),
    database = db,
    transaction = tx,
    redis = optional,
)]
async fn transfer(
    db: sqlx::PgPool,
    id: IdempotencyKey,
    from: i64,
    to: i64,
    cents: u32,
) -> anyhow::Result<bool> {
    sqlx::query("INSERT INTO transfer_requests (sender, id) VALUES ($1, $2)")
        .bind(from)
        .bind(id.as_str())
        .execute(&mut *tx)
        .await?;

    let recipient = sqlx::query("SELECT FROM accounts WHERE id = $1")
        .bind(to)
        .fetch_optional(&mut *tx)
        .await?;
    if recipient.is_none() {
        return Ok(false);
    }

    let debit = sqlx::query("UPDATE accounts SET cents = cents - $1 WHERE id = $2 AND cents >= $1")
        .bind(i64::from(cents))
        .bind(from)
        .execute(&mut *tx)
        .await?;
    if debit.rows_affected() == 0 {
        return Ok(false);
    }

    sqlx::query("UPDATE accounts SET cents = cents + $1 WHERE id = $2 RETURNING id")
        .bind(i64::from(cents))
        .bind(to)
        .fetch_one(tx)
        .await?;
    Ok(true)
}

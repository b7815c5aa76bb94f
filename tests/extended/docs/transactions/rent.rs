#[distributed_lock(
    idempotency_key = "rent:{card}:{id}",
    ttl = "8s",
    wait = "5s",
    max_hold = "30s",
    remember = "365d",
    request = &(&id, machine),
    database = db,
    transaction = tx,
    redis = optional,
)]
async fn rent(db: PgPool, id: IdempotencyKey, card: i64, machine: i64) -> anyhow::Result<bool> {
    sqlx::query("INSERT INTO rental_requests (card, id) VALUES ($1, $2)")
        .bind(card)
        .bind(id.as_str())
        .execute(&mut *tx)
        .await?;

    let mut savepoint = sqlx::Connection::begin(tx).await?;
    let debit = sqlx::query("UPDATE cards SET cents = cents - 300 WHERE id = $1 AND cents >= 300")
        .bind(card)
        .execute(&mut *savepoint)
        .await?;
    let claim = sqlx::query("UPDATE machines SET card = $1 WHERE id = $2 AND card IS NULL")
        .bind(card)
        .bind(machine)
        .execute(&mut *savepoint)
        .await?;

    if debit.rows_affected() == 0 || claim.rows_affected() == 0 {
        savepoint.rollback().await?;
        return Ok(false);
    }

    savepoint.commit().await?; // otherwise, both updates are rolled back
    Ok(true)
}

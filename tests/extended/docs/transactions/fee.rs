#[distributed_lock(
    key = "cron:fee",
    ttl = "30s",
    cron = "0 3 * * *",
    max_hold = "30m",
    database = db,
    transaction = tx,
)]
#[distributed_lock(key = "account:1", ttl = "30s", wait = "1m")]
async fn charge_fee(db: &sqlx::PgPool) -> anyhow::Result<()> {
    sqlx::query("INSERT INTO entries (account, cents) VALUES (1, -5)")
        .execute(tx)
        .await?;
    Ok(())
}

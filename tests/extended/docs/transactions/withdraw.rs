use lock_runtime::distributed_lock;

#[distributed_lock(
    key = "account:{id}",
    ttl = "8s",
    wait = "5s",
    max_hold = "30s",
    database = db,
    transaction = tx,
)]
async fn withdraw(db: &sqlx::PgPool, id: i64, cents: u32) -> anyhow::Result<()> {
    let balance: i64 = sqlx::query_scalar(
        "SELECT coalesce(sum(cents), 0)::bigint FROM entries WHERE account = $1",
    )
    .bind(id)
    .fetch_one(&mut *tx)
    .await?;
    anyhow::ensure!(balance >= i64::from(cents), "the balance is too low");

    sqlx::query("INSERT INTO entries (account, cents) VALUES ($1, $2)")
        .bind(id)
        .bind(-i64::from(cents))
        .execute(tx)
        .await?;
    Ok(())
}

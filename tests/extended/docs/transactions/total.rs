use lock_runtime::distributed_lock;

#[distributed_lock(
    key = "total:{cart}",
    ttl = "8s",
    wait = "30s",
    max_hold = "30s",
    database = db,
    transaction = tx,
)]
async fn rebuild_total(db: &sqlx::PgPool, cart: i64) -> anyhow::Result<()> {
    let (version, total_version): (i64, i64) =
        sqlx::query_as("SELECT version, total_version FROM carts WHERE id = $1")
            .bind(cart)
            .fetch_one(&mut *tx)
            .await?;
    if total_version == version {
        return Ok(()); // an earlier call has already included this change
    }

    sqlx::query(
        "UPDATE carts
         SET total = (SELECT coalesce(sum(cents), 0) FROM items WHERE cart = $1), total_version = $2
         WHERE id = $1",
    )
    .bind(cart)
    .bind(version)
    .execute(tx)
    .await?;
    Ok(())
}

use lock_runtime::distributed_lock;

#[distributed_lock(
    key = "subscription:{subscription}",
    ttl = "8s",
    wait = "5s",
    max_hold = "30s",
    database = db,
    transaction = tx,
)]
async fn on_subscription_changed(db: &sqlx::PgPool, subscription: i64) -> anyhow::Result<()> {
    let state = fetch_state(subscription).await?;

    sqlx::query("UPDATE subscriptions SET state = $2 WHERE id = $1 RETURNING id")
        .bind(subscription)
        .bind(state)
        .fetch_one(tx)
        .await?;
    Ok(())
}

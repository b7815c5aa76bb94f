use lock_runtime::distributed_lock;

#[distributed_lock(keys = ["event:{id}", "subscription:{subscription}"], ttl = "8s", wait = "5s", max_hold = "30s",
    remember = "30d", request = &id, name = "webhook", database = db, transaction = tx, redis = optional)]
async fn on_subscription_changed(db: sqlx::PgPool, id: String, subscription: i64, state: String, event_time: i64) -> anyhow::Result<()> {
    let read = sqlx::query_scalar("SELECT event_time FROM subscriptions WHERE id = $1");
    let stored_time: i64 = read.bind(subscription).fetch_one(&mut *tx).await?;
    if event_time > stored_time {
        let update = sqlx::query("UPDATE subscriptions SET state = $2, event_time = $3 WHERE id = $1");
        update.bind(subscription).bind(state).bind(event_time).execute(tx).await?;
    }
    Ok(())
}

use lock_runtime::distributed_lock;

#[distributed_lock(
    idempotency_key = "pay:{customer}:{idempotency_key}",
    ttl = "8s", wait = "5s",
    max_hold = "30s", // frees the lock if a database connection goes silent
    remember = "365d", request = &(idempotency_key, cents),
    database = db, transaction = tx, redis = optional,
)]
async fn pay(db: sqlx::PgPool, customer: i64, idempotency_key: uuid::Uuid, cents: u32) -> anyhow::Result<i64> {
    let booking = sqlx::query_scalar("INSERT INTO bookings (customer, idempotency_key, cents) VALUES ($1, $2, $3) RETURNING id");
    Ok(booking.bind(customer).bind(idempotency_key).bind(i64::from(cents)).fetch_one(tx).await?)
}

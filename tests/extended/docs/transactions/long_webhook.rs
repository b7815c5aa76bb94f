use lock_runtime::distributed_lock;

#[distributed_lock(
    key = event_key(&id),
    ttl = "8s",
    wait = "5s",
    max_hold = "30s",
    remember = "30d",
    request = &invoice,
    name = "webhook",
    database = db,
    transaction = tx,
    redis = optional,
)]
async fn on_invoice_paid(
    db: sqlx::PgPool,
    id: String,
    payment: String,
    invoice: i64,
    cents: i64,
) -> anyhow::Result<()> {
    let insert = sqlx::query(
        "INSERT INTO invoice_payments (payment, invoice) VALUES ($1, $2) ON CONFLICT DO NOTHING",
    )
    .bind(payment)
    .bind(invoice)
    .execute(&mut *tx)
    .await?;
    if insert.rows_affected() == 0 {
        return Ok(()); // already credited, perhaps for another event
    }

    sqlx::query("UPDATE invoices SET paid = paid + $1 WHERE id = $2 RETURNING id")
        .bind(cents)
        .bind(invoice)
        .fetch_one(tx)
        .await?;
    Ok(())
}

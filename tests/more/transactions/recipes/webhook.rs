use lock_runtime::distributed_lock;

#[distributed_lock(key = "event:{id}", ttl = "8s", wait = "5s", max_hold = "30s", remember = "30d",
    name = "webhook", database = db, transaction = tx, redis = optional)]
async fn on_invoice_paid(db: sqlx::PgPool, id: String, invoice: i64, cents: i64) -> anyhow::Result<()> {
    let event = sqlx::query("INSERT INTO events (id) VALUES ($1) ON CONFLICT DO NOTHING");
    if event.bind(&id).execute(&mut *tx).await?.rows_affected() == 0 {
        return Ok(()); // already processed
    }
    let credit = sqlx::query("UPDATE invoices SET paid = paid + $1 WHERE id = $2 RETURNING id");
    credit.bind(cents).bind(invoice).fetch_one(tx).await?;
    Ok(())
}

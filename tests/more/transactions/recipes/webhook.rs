use lock_runtime::distributed_lock;

#[distributed_lock(key = "event:{id}", ttl = "8s", wait = "5s", max_hold = "30s", remember = "30d",
    database = db, transaction = tx, redis = optional)]
async fn on_invoice_paid(db: sqlx::PgPool, id: String, invoice: i64, cents: i64) -> anyhow::Result<()> {
    let credit = sqlx::query("UPDATE invoices SET paid = paid + $1 WHERE id = $2 RETURNING id");
    credit.bind(cents).bind(invoice).fetch_one(tx).await?;
    Ok(())
}

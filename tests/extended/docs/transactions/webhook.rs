use lock_runtime::distributed_lock;

#[distributed_lock(once_per = "event:{id}", remember = "30d", database = db, transaction = tx)]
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

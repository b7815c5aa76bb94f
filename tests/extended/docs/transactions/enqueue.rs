async fn enqueue(tx: &mut sqlx::PgConnection, message: &str) -> sqlx::Result<()> {
    sqlx::query("INSERT INTO outbox (message) VALUES ($1)")
        .bind(message)
        .execute(tx)
        .await?;
    Ok(())
}

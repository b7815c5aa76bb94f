use anyhow::{Context, ensure};
use lock_runtime::distributed_lock;

#[distributed_lock(key = "order:{id}", ttl = "8s", wait = "2s", fenced = true, lease = lease)]
async fn ship(db: &sqlx::PgPool, id: i64) -> anyhow::Result<()> {
    let fence = i64::try_from(lease.fence().context("the lock is not fenced")?)?;

    let state: String = sqlx::query_scalar(
        "UPDATE orders SET fence = $1 WHERE id = $2 AND fence < $1 RETURNING state",
    )
    .bind(fence)
    .bind(id)
    .fetch_optional(db)
    .await?
    .context("the order is missing, or a later holder has it")?;
    ensure!(state == "paid", "the order cannot be shipped");

    let update = sqlx::query("UPDATE orders SET state = 'shipped' WHERE id = $2 AND fence = $1")
        .bind(fence)
        .bind(id)
        .execute(db)
        .await?;
    ensure!(update.rows_affected() == 1, "a later holder has the order");
    Ok(())
}

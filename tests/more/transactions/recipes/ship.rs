use anyhow::{Context, ensure};
use lock_runtime::distributed_lock;

#[distributed_lock(key = "order:{id}", ttl = "8s", wait = "2s", fenced = true, lease = lease)]
async fn ship(db: &sqlx::PgPool, id: i64) -> anyhow::Result<()> {
    let fence = i64::try_from(lease.fence())?;
    let claim = sqlx::query_scalar("UPDATE orders SET fence = $1 WHERE id = $2 AND fence < $1 RETURNING state");
    let state: Option<String> = claim.bind(fence).bind(id).fetch_optional(db).await?;
    let state = state.context("the order is missing, or a later holder has it")?;
    ensure!(state == "paid", "the order cannot be shipped");
    let write = sqlx::query("UPDATE orders SET state = 'shipped' WHERE id = $2 AND fence = $1");
    ensure!(write.bind(fence).bind(id).execute(db).await?.rows_affected() == 1, "a later holder has the order");
    Ok(())
}

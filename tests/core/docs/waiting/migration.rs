use lock_runtime::{LockError, distributed_lock};

#[distributed_lock(key = "schema", ttl = "30s", wait = "10m", name = "migration")]
async fn migrate() -> Result<(), LockError> {
    apply_missing_steps().await;
    Ok(())
}

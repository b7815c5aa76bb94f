use lock_runtime::distributed_lock;

#[distributed_lock(key = "exports", ttl = "30s", wait = "1m", permits = 3, on_cancel = finish)]
async fn export(id: usize) -> std::io::Result<()> {
    tokio::task::spawn_blocking(move || write_file(id)).await?;
    Ok(())
}

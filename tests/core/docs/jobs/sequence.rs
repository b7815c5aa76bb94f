use lock_runtime::distributed_lock;

#[distributed_lock(key = "cron:nightly", cron = "0 3 * * *", max_hold = "45m")]
async fn nightly() -> anyhow::Result<()> {
    import().await?;
    report().await
}

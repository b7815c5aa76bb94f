use std::time::SystemTime;

use lock_runtime::distributed_lock;

#[distributed_lock(key = "cron:reports", cron = "0 3 * * *", max_hold = "45m", lease = lease)]
async fn report_all() -> anyhow::Result<()> {
    let night = lease.due().expect("a cron job has a due time");

    let mut failed = 0;
    for tenant in load_tenants().await? {
        anyhow::ensure!(!lease.is_shutting_down(), "stopped before tenant {tenant}");

        if let Err(error) = report(tenant, night).await {
            tracing::error!(tenant, "report failed: {error:#}");
            failed += 1;
        }
    }

    anyhow::ensure!(failed == 0, "{failed} reports failed");
    Ok(())
}

#[distributed_lock(key = "report:{tenant}", tick = night, max_hold = "5m")]
async fn report(tenant: u32, night: SystemTime) -> anyhow::Result<()> {
    send_report(tenant, night).await
}

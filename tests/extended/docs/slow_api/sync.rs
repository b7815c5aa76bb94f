use std::time::Duration;

use lock_runtime::distributed_lock;
use reqwest::Client;
use tokio::time::{sleep, timeout};

/// The longest that the vendor works on one request.
const LONGEST_RUN: Duration = Duration::from_secs(5);
const HTTP_TIMEOUT: Duration = Duration::from_secs(6);

#[distributed_lock(
    key = "vendor:{account}",
    ttl = "15s",
    wait = forever, // the caller's timeout limits it
    max_hold = "18s",
    on_cancel = finish,
)]
async fn sync_account(http: Client, account: u64) -> anyhow::Result<()> {
    if let Err(error) = call_vendor(&http, account).await {
        // Keep the lock, because the vendor may still be working. `?` would release it at once.
        sleep(LONGEST_RUN).await;
        return Err(error);
    }

    record_success(account).await
}

async fn call_vendor(http: &Client, account: u64) -> anyhow::Result<()> {
    let request = http.post(sync_url(account)).timeout(HTTP_TIMEOUT);
    let response = request.send().await?.error_for_status()?;

    // Read the whole response, because some vendors send 200 before their work has ended.
    response.bytes().await?;
    Ok(())
}

async fn sync_with_timeout(http: Client, account: u64) -> anyhow::Result<()> {
    timeout(Duration::from_secs(2), sync_account(http, account)).await?
}

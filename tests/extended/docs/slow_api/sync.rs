use std::time::Duration;

use lock_runtime::distributed_lock;
use reqwest::{Client, Response};
use tokio::time::{sleep, timeout};

/// The longest that the vendor works on one request.
const LONGEST_RUN: Duration = Duration::from_secs(5);
const HTTP_TIMEOUT: Duration = Duration::from_secs(6);

#[distributed_lock(
    key = "vendor:{account}",
    ttl = "12s",
    wait = forever, // the caller's timeout limits it
    max_hold = "15s",
    on_cancel = finish,
)]
async fn sync_account(http: Client, account: u64) -> anyhow::Result<()> {
    let request = http.post(sync_url(account)).timeout(HTTP_TIMEOUT);
    let response = request.send().await;

    if let Err(error) = response.and_then(Response::error_for_status) {
        sleep(LONGEST_RUN).await; // the vendor may still be working
        return Err(error.into());
    }

    record_success(account).await
}

async fn sync_with_timeout(http: Client, account: u64) -> anyhow::Result<()> {
    timeout(Duration::from_secs(2), sync_account(http, account)).await?
}

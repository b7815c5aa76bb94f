//! A run that skips an inner job which it has just completed logs a warning, and no other skip does.

use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::logs;
use std::io;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const NIGHT: u32 = 1;
const SECOND: Duration = Duration::from_secs(1);

#[distributed_lock(key = "{key}", ttl = "30s", max_hold = "30d", tick = NIGHT)]
async fn job(key: &str, body: impl Future<Output = io::Result<()>>) -> io::Result<()> {
    body.await
}

#[distributed_lock(key = "{key}", ttl = "30s", max_hold = "30d", tick = tick)]
async fn bill(key: &str, tick: u32) -> Result<(), LockError> {
    sleep(SECOND).await;
    Ok(())
}

#[distributed_lock(key = "with every", ttl = "30s", every = "24h", on_cancel = finish, max_hold = "30d")]
async fn with_every() {}

#[distributed_lock(key = "with cron", ttl = "30s", cron = "@daily", max_hold = "30d")]
async fn with_cron() {}

#[distributed_lock(key = "ledger", ttl = "30s", on_busy = skip)]
#[distributed_lock(key = "below", ttl = "30s", max_hold = "30d", tick = NIGHT)]
async fn below_a_lock() {}

#[distributed_lock(key = "deep", ttl = "30s", max_hold = "30d", tick = NIGHT)]
async fn two_levels_down() {}

#[distributed_lock(key = "concurrent", ttl = "30s", max_hold = "30d", tick = NIGHT)]
async fn concurrent() {
    sleep(SECOND).await;
}

fn warnings() -> Vec<String> {
    let log = logs::captured();
    let lines = log.lines().filter(|line| line.contains("just completed"));
    lines.map(str::to_owned).collect()
}

async fn fail() -> io::Result<()> {
    sleep(SECOND).await;
    Err(io::Error::other("as planned"))
}

#[tokio::test(start_paused = true)]
async fn a_key_without_the_tenant_is_reported_once_per_function() {
    logs::capture();
    let night = job("night", async {
        tokio::join!(concurrent(), concurrent());
        for tenant in 0..10 {
            bill("billing", NIGHT).await?;
            with_every().await;
            with_cron().await;
            below_a_lock().await;
            let steps = async {
                two_levels_down().await;
                Ok(())
            };
            job(&format!("tenant:{tenant}"), steps).await?;
            if tenant == 0 {
                // A failure explains only one further call of each function.
                job("mail", fail()).await.unwrap_err();
            }
        }
        Ok(())
    });
    let locks = LockManager::in_memory_all_due();
    locks.scope(Box::pin(night)).await.unwrap();
    let names = "concurrent bill with_every with_cron below_a_lock two_levels_down";
    let warnings = warnings();
    assert_eq!(warnings.len(), 6, "{warnings:#?}");
    for (line, name) in warnings.iter().zip(names.split(' ')) {
        assert!(line.starts_with("WARN"), "{line}");
        assert!(line.contains(&format!("::{name}\"")), "{line}");
        assert!(line.contains("put the item's id into the key"), "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_resumed_run_and_a_call_outside_a_job_are_quiet() {
    logs::capture();
    let locks = LockManager::in_memory();
    for tenants in [1, 3] {
        let night = job("night", async {
            for tenant in 0..tenants {
                bill(&format!("billing:{tenant}"), NIGHT).await?;
            }
            bill("report", tenants).await?;
            bill("report", tenants + 1).await?;
            fail().await
        });
        locks.scope(night).await.unwrap_err();
    }
    for _ in 0..2 {
        locks.scope(bill("alone", NIGHT)).await.unwrap();
    }
    assert_eq!(warnings(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_retry_after_an_inner_failure_is_quiet() {
    logs::capture();
    let night = job("night", async {
        // The first step has succeeded, and is skipped when the next one has failed or timed out.
        bill("step", NIGHT).await?;
        job("next step", fail()).await.unwrap_err();
        bill("step", NIGHT).await?;
        bill("other step", NIGHT).await?;
        let hangs = job("next step", std::future::pending());
        timeout(SECOND, hangs).await.unwrap_err();
        bill("other step", NIGHT).await?;
        job("next step", async { Ok(()) }).await?;

        // The same for a job between the two.
        for _attempt in 0..2 {
            let steps = async {
                bill("tenant step", NIGHT).await?;
                fail().await
            };
            job("tenant", steps).await.unwrap_err();
        }
        Ok(())
    });
    let locks = LockManager::in_memory();
    locks.scope(Box::pin(night)).await.unwrap();
    assert_eq!(warnings(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_retry_of_a_step_that_succeeded_after_a_failure_is_quiet() {
    logs::capture();
    for failures in 1..=3 {
        let night = job("night", async {
            for _attempt in 0..failures {
                job("first step", fail()).await.unwrap_err();
                bill("second step", NIGHT).await?;
            }
            job("first step", async { Ok(()) }).await?;
            Ok(bill("second step", NIGHT).await?)
        });
        let locks = LockManager::in_memory();
        locks.scope(Box::pin(night)).await.unwrap();
    }
    assert_eq!(warnings(), [""; 0]);
}

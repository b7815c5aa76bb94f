//! `repeat` with closures that do more than call one job.

use super::TTL;
use super::support::*;
use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::logs;
use std::time::Duration;
use tokio::spawn;
use tokio::time::{sleep, timeout};

#[distributed_lock(key = "failing", ttl = "30s", cron = "@daily", on_busy = error, max_hold = "30d", name = "failing")]
async fn failing() -> anyhow::Result<()> {
    work().await;
    anyhow::bail!("no database")
}

#[distributed_lock(key = "outer", ttl = "30s", on_cancel = finish)]
async fn finishes(delay: Duration) -> anyhow::Result<()> {
    sleep(delay).await;
    failing().await
}

async fn assert_three_attempts() {
    until("01 02:00").await;
    assert_eq!(begun().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn attempts_count_inside_a_function_that_finishes() {
    spawn(pod().repeat(|| finishes(Duration::ZERO)));
    assert_three_attempts().await;
}

#[tokio::test(start_paused = true)]
async fn attempts_count_if_the_job_begins_after_the_closure_has_ended() {
    spawn(pod().repeat(|| timeout(SECOND, finishes(SECOND * 2))));
    assert_three_attempts().await;
}

#[tokio::test(start_paused = true)]
async fn a_task_that_hangs_does_not_stop_the_jobs() {
    #[distributed_lock(key = "hangs", ttl = "30s", on_cancel = finish)]
    async fn hangs() -> anyhow::Result<()> {
        std::future::pending().await
    }
    spawn(pod().repeat(|| async {
        drop(timeout(SECOND, hangs()).await);
        failing().await
    }));
    assert_three_attempts().await;
}

#[tokio::test(start_paused = true)]
async fn attempts_count_inside_a_function_with_remember() {
    #[distributed_lock(key = "remembered", ttl = "30s", remember = "1h", request = ())]
    async fn remembers() -> anyhow::Result<()> {
        finishes(Duration::ZERO).await
    }
    spawn(pod().repeat(remembers));
    assert_three_attempts().await;
}

#[tokio::test(start_paused = true)]
async fn an_invalid_key_is_logged_and_the_other_jobs_continue() {
    #[distributed_lock(key = "{tenant}", ttl = "30s", cron = "@daily", max_hold = "30d")]
    async fn bill(tenant: &str) -> Result<(), LockError> {
        work().await;
        Ok(())
    }
    logs::capture();
    let task = spawn(pod().repeat(|| async {
        for tenant in ["a", "", "b", &"secret".repeat(200), "{secret}", "c"] {
            bill(tenant).await?;
        }
        Ok::<_, LockError>(())
    }));
    until("02 12:00").await;
    assert!(!task.is_finished());
    assert_eq!(begun(), [["01 00:00"; 3], ["02 00:00"; 3]].concat());
    assert!(logged("lock refused")[0].contains("invalid lock key: it is empty"));
    assert!(
        logged("secret")
            .iter()
            .all(|line| line.starts_with("DEBUG"))
    );
}

#[tokio::test(start_paused = true)]
async fn the_key_of_an_inner_error_stays_out_of_the_log() {
    async fn inner(locks: LockManager, key: String) -> LockError {
        let lock = || locks.lock(&key).ttl(TTL).acquire();
        let _held = lock().await;
        lock().await.expect_err("busy or invalid")
    }
    let passes: [fn(LockError) -> anyhow::Error; 4] = [
        |error| anyhow::Error::new(error).context("no stock"),
        |error| anyhow::anyhow!("{:?}", error.to_string()),
        |error| anyhow::anyhow!("{:?}", format!("{:?}", error.to_string())),
        |error| std::panic::resume_unwind(Box::new(error.to_string())),
    ];
    let keys = [
        "secret",
        "a` is busy: secret\n\"secret\\",
        "{a\": secret\\\": secret}:fence",
        "{secret}:fence\\",
    ];
    logs::capture();
    for pass in passes {
        for key in keys
            .map(String::from)
            .into_iter()
            .chain(["secret\\".repeat(200)])
        {
            let locks = LockManager::in_memory();
            let job = locks.lock("job").ttl(TTL).every(DAY);
            spawn(locks.clone().repeat(move || {
                let error = inner(locks.clone(), key.clone());
                let run = job
                    .clone()
                    .run(move |_| async move { Err::<(), _>(pass(error.await)) });
                async { run.await? }
            }));
        }
    }
    sleep(MINUTE).await;
    let failures = logged("job failed");
    assert_eq!(failures.len(), 20);
    for line in failures {
        let has_cause = ["held by another", "use another key", "longer than"];
        assert!(has_cause.iter().any(|cause| line.contains(cause)), "{line}");
    }
    for line in logged("secret") {
        assert!(line.starts_with("DEBUG"), "{line}");
    }
}

#[distributed_lock(
    key = "tenant:{tenant}",
    cron = "* * * * *",
    max_hold = "10s",
    name = "tenant"
)]
async fn succeeds_for_tenant_20(tenant: u8) -> anyhow::Result<()> {
    anyhow::ensure!(tenant == 20, "this tenant always fails");
    work().await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_job_after_twenty_failing_ones_runs_in_every_period() {
    spawn(pod().repeat(|| async {
        for tenant in 0..=20 {
            succeeds_for_tenant_20(tenant).await?;
        }
        anyhow::Ok(())
    }));
    until("01 00:20").await;
    let expected: Vec<_> = (0..20).map(|minute| format!("01 00:{minute:02}")).collect();
    assert_eq!(begun(), expected);
}

#[tokio::test(start_paused = true)]
async fn a_closure_that_fails_before_any_job_backs_off() {
    spawn(pod().repeat(|| async {
        SUCCESSES.set(SUCCESSES.get() + 1);
        Err::<(), _>("no list of tenants")
    }));
    until("01 00:10").await;
    assert!((60..600).contains(&SUCCESSES.get()), "{}", SUCCESSES.get());
}

//! A user's error is logged with its sources.

use lock_runtime::{LockError, LockManager, NodeSpec, distributed_lock};
use lock_tests::{DEADLINE, RedisServer, eventually, logs, patient_builder};
use std::error::Error;
use std::time::Duration;
use std::{fmt, io};
use tokio::time::{sleep, timeout};

type Boxed = Box<dyn Error + Send + Sync>;

const WORK: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("charge failed")]
    Charge(#[source] Boxed),
    #[error("refund failed: {0}")]
    Refund(#[source] Boxed),
    #[error(transparent)]
    Lock(#[from] LockError),
}

fn failure() -> Failure {
    Failure::Charge(Failure::Refund("reset".into()).into())
}

const CHAIN: &str = "charge failed: refund failed: reset";

/// An error that is its own source.
#[derive(Debug)]
struct Cycle;

impl fmt::Display for Cycle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("cycle")
    }
}

impl Error for Cycle {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(self)
    }
}

/// Defines a guarded function that fails with this type, and calls it. The log is throttled per name.
macro_rules! fail_with {
    ($name:ident, $type:ty, $error:expr) => {{
        #[distributed_lock(key = "k", on_cancel = finish)]
        async fn $name() -> Result<(), $type> {
            sleep(WORK).await;
            Err($error)
        }
        LockManager::in_memory().scope($name())
    }};
}

async fn assert_logged_after_drop(call: impl Future, expected: &str) {
    logs::capture();
    let start = logs::captured().len();
    assert!(timeout(WORK / 2, call).await.is_err());
    // The clock is paused, so the body ends first.
    sleep(WORK).await;
    let log = &logs::captured()[start..];
    assert!(log.contains(&format!("error={expected:?}")), "{log}");
}

#[tokio::test(start_paused = true)]
async fn the_attribute_logs_each_source_once() {
    assert_logged_after_drop(fail_with!(derived, Failure, failure()), CHAIN).await;
    assert_logged_after_drop(fail_with!(boxed, Boxed, failure().into()), CHAIN).await;
    let wrapped = fail_with!(
        wrapped,
        anyhow::Error,
        anyhow::anyhow!("reset").context("charge failed")
    );
    assert_logged_after_drop(wrapped, "charge failed: reset").await;
    let endless = fail_with!(endless, Failure, Failure::Charge(Cycle.into()));
    assert_logged_after_drop(endless, "charge failed: cycle").await;
}

#[tokio::test(start_paused = true)]
async fn a_long_source_is_truncated() {
    let long = fail_with!(long, Failure, Failure::Charge("é".repeat(10_000).into()));
    assert_logged_after_drop(long, &format!("charge failed: {}", "é".repeat(512))).await;
}

#[tokio::test(start_paused = true)]
async fn a_blanket_trait_of_the_user_does_not_shadow_the_formatter() {
    trait Text {
        fn text(&self) -> u8 {
            7
        }
    }
    impl<T> Text for T {}

    #[distributed_lock(key = "k", on_cancel = finish)]
    async fn shadowed() -> Result<(), Boxed> {
        sleep(WORK).await;
        Err(format!("code {}", ().text()).into())
    }
    assert_logged_after_drop(LockManager::in_memory().scope(shadowed()), "code 7").await;
}

#[tokio::test(start_paused = true)]
async fn the_builder_logs_the_sources_of_common_types() {
    async fn fail<E: Send + 'static>(error: E) {
        let locks = LockManager::in_memory();
        let call = locks
            .lock("k")
            .name(std::any::type_name::<E>())
            .finish_on_cancel()
            .run(|_| async {
                sleep(WORK).await;
                Err::<(), _>(error)
            });
        drop(call.await);
    }
    assert_logged_after_drop(fail(io::Error::other(failure())), CHAIN).await;
    assert_logged_after_drop(fail(Boxed::from(failure())), CHAIN).await;
}

#[tokio::test]
async fn a_credential_provider_logs_its_sources() {
    logs::capture();
    let server = RedisServer::start();
    let node = NodeSpec::from(format!("redis://{}", server.name()))
        .credentials(|| async { Err(failure().into()) });
    let _locks = patient_builder().node(node).build().unwrap();
    eventually(DEADLINE, "the failure is logged", || {
        logs::captured().contains("the provider failed")
    })
    .await;
    assert!(logs::captured().contains(CHAIN), "{}", logs::captured());
}

#[tokio::test]
async fn a_credential_provider_is_logged_without_its_lock_key() {
    logs::capture();
    let server = RedisServer::start();
    let node = NodeSpec::from(format!("redis://{}", server.name())).credentials(|| async {
        let refresh = LockManager::unavailable().lock("token:secret");
        Err(refresh.acquire().await.unwrap_err().into())
    });
    let _locks = patient_builder().node(node).build().unwrap();
    eventually(DEADLINE, "the failure is logged", || {
        logs::captured().contains("the provider failed")
    })
    .await;

    let log = logs::captured();
    let mut lines = log.lines().filter(|line| !line.starts_with("DEBUG"));
    assert!(lines.all(|line| !line.contains("secret")), "{log}");
}

#[tokio::test(start_paused = true)]
async fn a_custom_failure_without_a_text_is_logged_after_its_caller_was_dropped() {
    struct Incomplete;

    impl lock_runtime::fallback::JobResult for Incomplete {
        fn is_success(&self) -> bool {
            false
        }
    }

    logs::capture();
    let locks = LockManager::in_memory();
    let call = locks.lock("k").finish_on_cancel().run(|_| async {
        sleep(WORK).await;
        Incomplete
    });
    assert!(timeout(WORK / 2, call).await.is_err());
    sleep(WORK).await;

    let log = logs::captured();
    assert!(log.contains("failed after its caller was dropped"), "{log}");
    assert!(log.contains(r#"error="unknown""#), "{log}");
}

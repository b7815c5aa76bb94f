//! Functions under `#[distributed_lock]`: when the body runs, and what the function returns otherwise.

use lock_runtime::{LockError, LockManager, assert_held, distributed_lock};
use lock_tests::Fleet;
use std::time::Duration;

mod results {
    use std::assert_matches;

    use super::*;

    const TTL: Duration = Duration::from_mins(1);

    #[distributed_lock(key = "k", ttl = TTL, manager = locks)]
    async fn failing(locks: &LockManager) -> Result<u32, LockError> {
        Ok(7)
    }

    #[distributed_lock(key = "k", ttl = "1m", on_busy = skip, manager = locks)]
    async fn without_result(locks: &LockManager, ran: &mut bool) {
        *ran = true;
    }

    #[distributed_lock(key = "k", ttl = "1m", on_busy = skip, manager = locks)]
    async fn optional(locks: &LockManager) -> Option<u32> {
        Some(7)
    }

    #[distributed_lock(key = "k", ttl = "1m", on_busy = skip, manager = locks)]
    async fn fallible(locks: &LockManager, ran: &mut bool) -> Result<(), LockError> {
        *ran = true;
        Ok(())
    }

    #[distributed_lock(key = "k", ttl = "1m", on_busy = skip, manager = locks)]
    async fn fallible_optional(locks: &LockManager) -> std::io::Result<Option<u32>> {
        Ok(Some(7))
    }

    #[distributed_lock(key = "k", ttl = "1m", on_busy = Ok(0), manager = locks)]
    async fn with_value(locks: &LockManager) -> Result<u32, LockError> {
        Ok(7)
    }

    #[distributed_lock(
        key = "k",
        ttl = "1m",
        on_busy = |busy| Err(Failure(format!("later: {}", busy.is_busy()))),
        manager = locks
    )]
    async fn with_closure(locks: &LockManager) -> Result<u32, Failure> {
        Ok(7)
    }

    /// An error of the caller's own.
    #[derive(Debug, PartialEq)]
    pub(super) struct Failure(String);

    impl From<LockError> for Failure {
        fn from(error: LockError) -> Self {
            Self(format!("outage: {}", error.is_outage()))
        }
    }

    #[tokio::test]
    async fn a_free_lock_returns_the_result_of_the_body() {
        let locks = LockManager::in_memory();
        let mut ran = false;
        assert_eq!(failing(&locks).await.expect("free"), 7);
        without_result(&locks, &mut ran).await;
        assert!(ran);
        assert_eq!(optional(&locks).await, Some(7));
        assert_eq!(fallible_optional(&locks).await.expect("free"), Some(7));
        assert_eq!(with_value(&locks).await.expect("free"), 7);
        assert_eq!(with_closure(&locks).await, Ok(7));
        assert_eq!(locks.stats().acquired, 6);
    }

    #[tokio::test]
    async fn a_busy_lock_returns_what_on_busy_defines() {
        let locks = LockManager::in_memory();
        let _lease = locks.lock("k").ttl(TTL).acquire().await.expect("free");
        let mut ran = false;
        assert!(failing(&locks).await.expect_err("held").is_busy());
        without_result(&locks, &mut ran).await;
        assert_eq!(optional(&locks).await, None);
        fallible(&locks, &mut ran).await.expect("skipped");
        assert_eq!(fallible_optional(&locks).await.expect("skipped"), None);
        assert_eq!(with_value(&locks).await.expect("the value"), 0);
        assert_eq!(
            with_closure(&locks).await,
            Err(Failure("later: true".to_owned()))
        );
        assert!(!ran);
        assert_eq!(locks.stats().busy, 7);
    }

    #[tokio::test]
    async fn an_outage_is_never_treated_as_busy_and_the_body_does_not_run() {
        let fleet = Fleet::start(1);
        fleet.servers()[0].kill();
        let locks = fleet.manager();
        let mut ran = false;
        assert!(failing(&locks).await.expect_err("down").is_outage());
        without_result(&locks, &mut ran).await;
        assert_eq!(optional(&locks).await, None);
        assert!(
            fallible(&locks, &mut ran)
                .await
                .expect_err("down")
                .is_outage()
        );
        fallible_optional(&locks).await.expect_err("down");
        assert!(with_value(&locks).await.expect_err("down").is_outage());
        assert_eq!(
            with_closure(&locks).await,
            Err(Failure("outage: true".to_owned()))
        );
        assert!(!ran);
        let stats = locks.stats();
        assert_eq!((stats.no_quorum, stats.busy, stats.acquired), (7, 0, 0));
    }

    #[distributed_lock(key = "k", ttl = "1m", on_busy = skip)]
    async fn unconfigured(ran: &mut bool) {
        *ran = true;
    }

    #[distributed_lock(key = "k", ttl = "1m")]
    async fn unconfigured_fallible(ran: &mut bool) -> Result<(), LockError> {
        *ran = true;
        Ok(())
    }

    /// Without the panic, users could write a test that passes although the function never runs.
    #[tokio::test]
    #[should_panic(expected = "no lock manager is installed")]
    async fn without_a_manager_a_function_that_cannot_return_errors_panics() {
        unconfigured(&mut false).await;
    }

    #[tokio::test]
    async fn without_a_manager_a_function_returns_an_error() {
        let mut ran = false;
        let error = unconfigured_fallible(&mut ran)
            .await
            .expect_err("no manager");
        assert_matches!(error, LockError::NotConfigured { .. });
        assert!(!ran);
    }

    #[distributed_lock(key = "k", ttl = ttl, manager = locks)]
    async fn with_ttl(locks: &LockManager, ttl: Duration, ran: &mut bool) -> Result<(), LockError> {
        *ran = true;
        Ok(())
    }

    #[distributed_lock(key = key, ttl = "1s", manager = locks)]
    async fn with_key(locks: &LockManager, key: &str, ran: &mut bool) -> Result<(), LockError> {
        *ran = true;
        Ok(())
    }

    #[tokio::test]
    async fn an_invalid_ttl_or_key_is_an_error() {
        let locks = LockManager::in_memory();
        let mut ran = false;
        for ttl in [Duration::ZERO, Duration::from_nanos(1)] {
            let error = with_ttl(&locks, ttl, &mut ran).await.expect_err("no TTL");
            assert_matches!(error, LockError::InvalidTtl { .. });
        }
        for key in ["", " \t", &"x".repeat(2000)] {
            let error = with_key(&locks, key, &mut ran).await.expect_err("no key");
            assert_matches!(error, LockError::InvalidKey { .. });
        }
        assert!(!ran);
    }

    #[distributed_lock(key = "k", ttl = "1m", manager = locks)]
    async fn response(locks: &LockManager) -> axum_core::response::Response {
        axum_core::response::IntoResponse::into_response("done")
    }

    #[tokio::test]
    async fn an_http_response_is_429_if_busy_and_503_in_an_outage() {
        let locks = LockManager::in_memory();
        assert_eq!(response(&locks).await.status(), 200);
        let lease = locks.lock("k").ttl(TTL).acquire().await.expect("free");
        let busy = response(&locks).await;
        assert_eq!(busy.status(), 429);
        assert_eq!(busy.headers()["retry-after"], "1");
        drop(lease);

        let fleet = Fleet::start(1);
        fleet.servers()[0].kill();
        let outage = response(&fleet.manager()).await;
        assert_eq!(outage.status(), 503);
        assert!(outage.headers().get("retry-after").is_none());
    }
}

mod keys {
    use super::*;

    struct Order {
        id: u32,
        lines: Vec<String>,
    }

    impl Order {
        fn customer(&self) -> String {
            format!("customer {}", self.id % 10)
        }
    }

    struct Shop {
        region: &'static str,
        locks: LockManager,
    }

    impl Shop {
        #[distributed_lock(
            key = "{self.region}:{order.id:05}:{order.customer()}:{note:?}:{{x}}",
            ttl = "60s",
            manager = self.locks
        )]
        async fn pay(&self, order: Order, note: String) -> Result<String, LockError> {
            drop(order.lines);
            Ok(note)
        }
    }

    #[tokio::test]
    async fn the_key_is_built_before_the_body_moves_the_parameters() {
        let locks = LockManager::in_memory();
        let shop = Shop {
            region: "eu",
            locks: locks.clone(),
        };
        let pay = |id| {
            shop.pay(
                Order {
                    id,
                    lines: Vec::new(),
                },
                "a\"b".to_owned(),
            )
        };
        assert_eq!(pay(7).await.expect("free"), "a\"b");
        let key = r#"eu:00007:customer 7:"a\"b":{x}"#;
        let _lease = locks
            .lock(key)
            .ttl(Duration::from_mins(1))
            .acquire()
            .await
            .expect("free");
        let error = pay(7).await.expect_err("held");
        assert_eq!(error.key(), Some(key));
        pay(8).await.expect("another order");
    }

    #[distributed_lock(keys = ["account:{from}", "account:{to}"], ttl = "60s", manager = locks)]
    async fn transfer(locks: &LockManager, from: u32, to: u32) -> Result<usize, LockError> {
        let mut already_held = 0;
        for account in [from, to] {
            let request = locks
                .lock(format!("account:{account}"))
                .ttl(Duration::from_secs(1));
            let result = request.acquire().await;
            already_held += usize::from(matches!(result, Err(LockError::AlreadyHeld { .. })));
        }
        Ok(already_held)
    }

    #[tokio::test]
    async fn several_keys_are_all_held_in_any_order() {
        let locks = LockManager::in_memory();
        for (from, to) in [(1, 2), (2, 1), (1, 1)] {
            assert_eq!(transfer(&locks, from, to).await.expect("free"), 2);
        }
        let request = locks.lock("account:2").ttl(Duration::from_mins(1));
        let _lease = request.acquire().await.expect("free");
        for (from, to) in [(1, 2), (2, 1), (2, 2)] {
            assert!(
                transfer(&locks, from, to)
                    .await
                    .expect_err("held")
                    .is_busy()
            );
        }
        assert_eq!(transfer(&locks, 1, 3).await.expect("free"), 2);
    }
}

mod options {
    use super::*;
    use std::assert_matches;
    use tokio::time::Instant;

    #[distributed_lock(key = "k", ttl = "60s", wait = "2s", manager = locks)]
    async fn waits_two_seconds(locks: &LockManager) -> Result<(), LockError> {
        Ok(())
    }

    #[distributed_lock(key = "k", ttl = "60s", wait = forever, manager = locks)]
    async fn waits_forever(locks: &LockManager) -> Result<(), LockError> {
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_waits_as_long_as_its_wait_option_says() {
        let locks = LockManager::in_memory();
        let _lease = locks
            .lock("k")
            .ttl(Duration::from_mins(1))
            .extend(false)
            .acquire()
            .await
            .expect("free");
        let started = Instant::now();
        assert!(waits_two_seconds(&locks).await.expect_err("held").is_busy());
        let waited = started.elapsed();
        assert!(
            waited >= Duration::from_secs(2) && waited < Duration::from_millis(2_010),
            "{waited:?}"
        );
        waits_forever(&locks).await.expect("the lease has expired");
        assert!(started.elapsed() >= Duration::from_mins(1));
    }

    #[distributed_lock(key = "tick", ttl = "10s", hold_at_least = "2s", on_busy = skip, manager = locks)]
    async fn tick(locks: &LockManager) -> Option<()> {
        Some(())
    }

    #[tokio::test(start_paused = true)]
    async fn a_lock_is_kept_for_hold_at_least() {
        let locks = LockManager::in_memory();
        assert_eq!(tick(&locks).await, Some(()));
        // A second replica, whose clock is slightly behind, must not run the same job again.
        assert_eq!(tick(&locks).await, None);
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(tick(&locks).await, Some(()));
    }

    #[distributed_lock(key = "k", ttl = "1s", extend = false, manager = locks)]
    async fn sleeps_longer_than_ttl(
        locks: &LockManager,
        finished: &mut bool,
    ) -> Result<(), LockError> {
        tokio::time::sleep(Duration::from_secs(5)).await;
        *finished = true;
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_outlives_its_lease_is_stopped() {
        let locks = LockManager::in_memory();
        let mut finished = false;
        let error = sleeps_longer_than_ttl(&locks, &mut finished)
            .await
            .expect_err("lost");
        assert_matches!(error, LockError::Lost { .. });
        assert!(!finished);
    }
}

mod assertions {
    use super::*;

    async fn requires_lock() -> u32 {
        tokio::task::yield_now().await;
        assert_held();
        7
    }

    #[distributed_lock(key = "k", ttl = "60s", manager = locks)]
    async fn guarded(locks: &LockManager) -> Result<u32, LockError> {
        let (one, other) = tokio::join!(requires_lock(), requires_lock());
        Ok(one + other)
    }

    #[distributed_lock(key = "k", ttl = "60s", manager = locks)]
    async fn spawning(locks: &LockManager) -> Result<bool, LockError> {
        Ok(tokio::spawn(requires_lock()).await.is_err())
    }

    #[tokio::test]
    async fn assert_held_panics_outside_a_guarded_function() {
        let locks = LockManager::in_memory();
        assert_eq!(guarded(&locks).await.expect("free"), 14);
        assert!(
            spawning(&locks).await.expect("free"),
            "a spawned task does not hold the lock"
        );
        let outside = tokio::spawn(requires_lock())
            .await
            .expect_err("no panic without a lock");
        assert!(outside.is_panic());
        let _lease = locks
            .lock("k")
            .ttl(Duration::from_mins(1))
            .acquire()
            .await
            .expect("free");
        tokio::spawn(requires_lock())
            .await
            .expect_err("no panic outside a guarded function");
    }

    #[tokio::test(start_paused = true)]
    async fn assert_held_panics_once_the_lock_is_lost() {
        #[distributed_lock(key = "k", ttl = "1s", extend = false, on_lost = continue)]
        async fn outlasts_its_lock() -> Result<bool, LockError> {
            assert_held();
            tokio::time::sleep(Duration::from_secs(2)).await;
            Ok(std::panic::catch_unwind(assert_held).is_err())
        }

        let has_panicked = LockManager::in_memory().scope(outlasts_its_lock());
        assert!(has_panicked.await.expect("free"));
    }

    #[distributed_lock(key = "outer", ttl = "60s", manager = locks)]
    async fn outer(locks: &LockManager) -> Result<u32, LockError> {
        let inner = guarded(locks).await?;
        assert_held();
        Ok(inner)
    }

    #[tokio::test]
    async fn nested_locks_are_each_released_once() {
        let fleet = Fleet::start(3);
        let locks = fleet.manager();
        lock_tests::ready(&locks).await;
        assert_eq!(outer(&locks).await.expect("free"), 14);
        fleet.assert_no_keys("*").await;
        assert_eq!(locks.stats().releases_unconfirmed, 0);
    }
}

#[tokio::test]
async fn the_guide_normalizes_a_key() {
    #[distributed_lock(key = "signup:{email.trim().to_lowercase()}", ttl = "60s")]
    async fn sign_up(email: &str) -> Result<(), LockError> {
        Ok(())
    }

    let locks = LockManager::in_memory();
    let lease = locks.lock("signup:ann@example.com").acquire().await;
    let _lease = lease.expect("free");
    let error = locks.scope(sign_up(" Ann@Example.com")).await.unwrap_err();
    assert!(error.is_busy(), "{error}");
}

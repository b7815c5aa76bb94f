//! Normal and extreme values of `ttl` and `wait`.
//!
//! Each value either works or causes a typed error. No value causes a panic, or a lock that never expires.

use lock_runtime::{LockError, LockManager};
use lock_tests::{DEADLINE, Fleet, Mode, cycle, eventually, eventually_blocking, ready};
use std::assert_matches;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

/// This is also the default `max_ttl`.
const TTL: Duration = Duration::from_mins(1);
const NANOSECOND: Duration = Duration::from_nanos(1);

#[tokio::test]
async fn an_invalid_ttl_is_rejected_without_a_request() {
    let fleet = Fleet::start(1);
    let locks = fleet.manager();
    ready(&locks).await;
    fleet.servers()[0].reset_command_stats();
    // The library subtracts 2 ms and 1% from each TTL, because clocks drift.
    let nothing_remains = Duration::from_millis(2);
    let too_long = TTL + NANOSECOND;
    for ttl in [
        Duration::ZERO,
        NANOSECOND,
        nothing_remains,
        too_long,
        Duration::MAX,
    ] {
        // Without renewals, the library cannot shorten a long TTL.
        let request = locks.lock("k").ttl(ttl).extend(false).wait(Duration::MAX);
        let started = AtomicBool::new(false);
        let result = request
            .run(|_| async { started.store(true, Ordering::SeqCst) })
            .await;
        assert_matches!(
            result,
            Err(LockError::InvalidTtl { .. }),
            "{ttl:?}: {result:?}"
        );
        assert!(!started.into_inner(), "{ttl:?}: the function has run");
    }
    let stats = fleet.servers()[0].command_stats();
    let has_request = ["set", "eval", "evalsha"].map(|command| stats.contains_key(command));
    assert_eq!(has_request, [false; 3], "{stats:?}");
}

/// A function with `ttl = "5m"` must not fail because `max_ttl` is one minute.
#[tokio::test]
async fn a_ttl_longer_than_max_ttl_is_shortened() {
    let locks = LockManager::in_memory();
    for ttl in [TTL + NANOSECOND, TTL * 5, Duration::MAX] {
        let lease = locks.lock("k").ttl(ttl).acquire().await;
        let lease = lease.expect("acquire failed");
        let remaining = lease.remaining();
        assert!(
            remaining < TTL && remaining > TTL / 2,
            "{ttl:?}: {remaining:?}"
        );
        lease.release().await.expect("release failed");
    }
}

/// A TTL that is shorter than the request may fail. But the error must fit, and no lock may remain.
#[tokio::test]
async fn every_ttl_up_to_a_second_works_or_causes_a_typed_error() {
    let fleet = Fleet::start(1);
    let locks = fleet.patient_manager().await;
    let mut successes = 0;
    for millis in 0..1000 {
        let started = std::time::Instant::now();
        let ttl = Duration::from_millis(millis);
        let request = locks.lock(format!("k{millis}")).ttl(ttl);
        match request.acquire().await {
            Ok(lease) => {
                assert!(lease.remaining() < ttl, "{ttl:?}: {:?}", lease.remaining());
                successes += 1;
            }
            Err(LockError::InvalidTtl { .. }) => assert!(millis < 3, "{ttl:?}"),
            Err(LockError::NoQuorum { .. } | LockError::Lost { .. }) => {
                // The call must have used up most of the TTL, of which 2 ms and 1% are reserved for clock drift.
                let used = started.elapsed() + Duration::from_millis(3);
                assert!(used >= ttl / 2, "{ttl:?}: {used:?}");
            }
            Err(error) => panic!("{ttl:?}: {error}"),
        }
    }
    assert!(successes > 0);
    fleet.assert_no_key_without_ttl();
    fleet.assert_no_keys("*").await;
}

#[tokio::test(start_paused = true)]
async fn a_request_for_a_busy_lock_fails_when_its_wait_is_over() {
    let locks = LockManager::in_memory();
    let lease = locks.lock("k").ttl(TTL).acquire().await;
    let _lease = lease.expect("acquire failed");
    let waits = [0, 1, 7, 500, 3_000].map(Duration::from_millis);
    for wait in waits.into_iter().chain([NANOSECOND]) {
        let started = tokio::time::Instant::now();
        let acquired = locks.lock("k").ttl(TTL).wait(wait).acquire().await;
        let error = acquired.expect_err("the lock is free");
        assert!(error.is_busy(), "{error}");
        let waited = started.elapsed();
        assert!(
            waited >= wait && waited <= wait + Duration::from_millis(2),
            "{wait:?}: {waited:?}"
        );
        assert!(error.elapsed() >= wait, "{wait:?}: {:?}", error.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_without_a_time_limit_gets_the_lock_when_it_expires() {
    let locks = LockManager::in_memory();
    for wait in [Some(Duration::MAX), None] {
        let expiring = locks.lock("k").ttl(TTL).extend(false).acquire().await;
        let expiring = expiring.expect("acquire failed");
        let started = tokio::time::Instant::now();
        let request = locks.lock("k").ttl(TTL);
        let request = match wait {
            Some(wait) => request.wait(wait),
            None => request.wait_forever(),
        };
        let lease = request.acquire().await.expect("the request gave up");
        let waited = started.elapsed();
        assert!(
            waited >= TTL && waited <= TTL + Duration::from_millis(500),
            "{waited:?}"
        );
        assert!(expiring.is_lost() && !lease.is_lost());
        lease.release().await.expect("release failed");
    }
}

/// The TTL starts when the lock is acquired, not when the request starts.
#[tokio::test(start_paused = true)]
async fn a_wait_may_be_longer_than_the_ttl() {
    let locks = LockManager::in_memory();
    let lease = locks.lock("k").ttl(TTL).acquire().await;
    let lease = lease.expect("acquire failed");
    let holder = tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(3)).await;
        lease.release().await.expect("release failed");
    });
    let request = locks
        .lock("k")
        .ttl(Duration::from_secs(1))
        .wait(Duration::from_secs(5));
    let lease = request.acquire().await.expect("the request gave up");
    let remaining = lease.remaining();
    assert!(remaining > Duration::from_millis(900), "{remaining:?}");
    holder.await.unwrap();
}

#[tokio::test]
async fn a_waiting_request_gets_a_released_deleted_or_expired_lock() {
    let fleet = Fleet::start(5);
    let (holder, waiter) = (fleet.manager(), fleet.manager());
    for end in ["released", "deleted", "expired"] {
        let ttl = if end == "expired" { TTL / 200 } else { TTL };
        let request = holder.lock(end).extend(false).ttl(ttl).wait(DEADLINE);
        let lease = request.acquire().await.expect("acquire failed");
        let waiting = tokio::spawn(waiter.lock(end).ttl(TTL).wait(DEADLINE).acquire());
        match end {
            "released" => lease.release().await.expect("release failed"),
            "deleted" => {
                for server in fleet.servers() {
                    server.flush();
                }
                std::mem::forget(lease);
            }
            _ => eventually(DEADLINE, "the lease has expired", || lease.is_lost()).await,
        }
        let acquired = waiting.await.expect("the request panicked");
        let lease = acquired.unwrap_or_else(|error| panic!("{end}: {error}"));
        lease.release().await.expect("release failed");
    }
}

#[tokio::test(start_paused = true)]
async fn a_function_stops_when_its_lease_expires() {
    let locks = LockManager::in_memory();
    let steps = &AtomicU32::new(0);
    let started = tokio::time::Instant::now();
    let request = locks.lock("k").ttl(Duration::from_secs(1)).extend(false);
    let returned = request.run(|_| async move {
        loop {
            tokio::time::sleep(Duration::from_millis(100)).await;
            steps.fetch_add(1, Ordering::SeqCst);
        }
    });
    let error = returned.await.map(|never: ()| never);
    let error = error.expect_err("the function returned");
    assert_matches!(&error, LockError::Lost { key, .. } if key.as_str() == "k");
    // The library subtracts 2 ms and 1% from the TTL, because clocks drift.
    let held = started.elapsed();
    assert!(
        held >= Duration::from_millis(988) && held < Duration::from_millis(991),
        "{held:?}"
    );
    assert_eq!(steps.load(Ordering::SeqCst), 9);
    assert_eq!(locks.stats().lost, 1);
}

/// The clock jumps from before the first renewal to after the expiry.
#[tokio::test(start_paused = true)]
async fn a_function_does_not_continue_after_a_jump_past_its_expiry() {
    let locks = LockManager::in_memory();
    let continued = &AtomicBool::new(false);
    let request = locks.lock("k").ttl(Duration::from_secs(1));
    let returned = request.run(|_| async move {
        tokio::time::advance(Duration::from_secs(2)).await;
        continued.store(true, Ordering::SeqCst);
    });
    assert_matches!(returned.await, Err(LockError::Lost { .. }));
    assert!(
        !continued.load(Ordering::SeqCst),
        "the function continued without its lock"
    );
}

#[tokio::test]
async fn a_function_does_not_continue_after_its_thread_slept_past_its_expiry() {
    let fleet = Fleet::start(3);
    let locks = fleet.manager();
    let continued = &AtomicBool::new(false);
    let request = locks
        .lock("k")
        .ttl(Duration::from_millis(500))
        .extend(false)
        .wait(DEADLINE);
    let returned = request.run(|lease| async move {
        // Like a paused process, this blocks the whole thread.
        while !lease.is_lost() {
            std::thread::sleep(lease.remaining());
        }
        tokio::task::yield_now().await;
        continued.store(true, Ordering::SeqCst);
    });
    let error = returned.await.expect_err("the function returned");
    assert_matches!(error, LockError::Lost { .. });
    assert!(
        !continued.load(Ordering::SeqCst),
        "the function continued without its lock"
    );
    fleet.assert_no_keys("*").await;
}

/// Starts three servers whose answers are delayed, and a manager that waits for them.
async fn delayed_fleet(delay: Duration) -> (Fleet, LockManager) {
    let fleet = Fleet::start(3).behind_proxies();
    fleet.bootstrap().await;
    let locks = fleet.patient_manager().await;
    for proxy in fleet.proxies() {
        proxy.set(Mode::Delay {
            requests: Duration::ZERO,
            answers: delay,
        });
    }
    (fleet, locks)
}

/// The servers count the TTL from the moment when they receive the request.
#[tokio::test]
async fn the_ttl_starts_when_the_request_is_sent() {
    let delay = Duration::from_millis(400);
    let (fleet, locks) = delayed_fleet(delay).await;
    let ttl = Duration::from_secs(10);
    let lease = locks.lock("k").ttl(ttl).extend(false).acquire().await;
    let lease = lease.expect("acquire failed");
    let drift = Duration::from_millis(102);
    let remaining = lease.remaining();
    assert!(remaining + delay + drift <= ttl, "{remaining:?}");
    lease.release().await.expect("release failed");
    fleet.assert_no_keys("k").await;
}

#[tokio::test]
async fn a_lock_whose_ttl_is_over_when_the_answers_arrive_is_not_acquired() {
    let (fleet, locks) = delayed_fleet(Duration::from_millis(300)).await;
    let request = locks.lock("k").ttl(Duration::from_millis(200));
    let error = request.acquire().await.expect_err("got an expired lock");
    assert!(error.is_outage(), "{error}");
    assert!(error.to_string().contains("too late"), "{error}");
    fleet.assert_no_keys("k").await;
}

/// So many keys take two round trips. The first one may expire before the last one is acquired.
#[tokio::test]
async fn the_first_of_several_keys_determines_the_remaining_time() {
    let (fleet, locks) = delayed_fleet(Duration::from_millis(300)).await;
    let keys = || (0..200).map(|key| format!("k{key}"));
    let acquire_all = |ttl| locks.lock_all(keys()).ttl(ttl).extend(false).acquire();
    let acquired = acquire_all(Duration::from_millis(500)).await;
    let error = acquired.expect_err("got an expired lock");
    assert!(error.to_string().contains("too late"), "{error}");
    let lease = acquire_all(Duration::from_secs(30)).await;
    let lease = lease.expect("acquire failed");
    let remaining = lease.remaining();
    assert!(remaining <= Duration::from_millis(29_400), "{remaining:?}");
    lease.release().await.expect("release failed");
    fleet.assert_no_keys("k*").await;
}

/// The response arrives in time, but another task blocks the thread until the lease has expired.
#[tokio::test(flavor = "current_thread")]
async fn a_lock_that_expires_before_the_caller_is_polled_is_never_returned() {
    let fleet = Fleet::start(1).behind_proxies();
    let locks = fleet.manager();
    ready(&locks).await;
    let ttl = Duration::from_secs(1);
    // If acquiring needs a script, the server knows it after the first lock.
    cycle(&locks, "first", ttl).await;
    let request = locks.lock("k").ttl(ttl).extend(false);
    let (server, proxy) = (&fleet.servers()[0], &fleet.proxies()[0]);
    proxy.set(Mode::HoldAnswers);
    let blocking_task = async {
        eventually_blocking(DEADLINE, "the server has the lock", || server.exists("k"));
        proxy.set(Mode::Pass);
        std::thread::sleep(ttl * 3 / 2);
        std::time::Instant::now()
    };
    let (acquired, resumed) = tokio::join!(request.acquire(), blocking_task);
    match acquired {
        Ok(lease) => assert!(lease.remaining() + resumed.elapsed() > ttl / 2),
        // On a busy machine, the second attempt can be too late as well.
        Err(error) => assert!(error.is_outage(), "{error}"),
    }
    fleet.assert_no_keys("k").await;
}

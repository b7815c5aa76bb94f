//! Extreme durations either work or return a typed error. They never cause a panic, or a lock that does not expire.
//! `lease/ttl_and_wait.rs` tests usual durations.

use lock_runtime::{ConfigError, LockError, LockManager, LockRequest, memory};
use lock_tests::{DEADLINE, Fleet, eventually};
use std::time::Duration;
use tokio::time::{Instant, advance, timeout};

const MAX_TTL: Duration = Duration::from_mins(1);
const TTL: Duration = Duration::from_secs(10);
const NANO: Duration = Duration::from_nanos(1);
const MILLI: Duration = Duration::from_millis(1);
const DAY: Duration = Duration::from_hours(24);

const EXTREMES: [Duration; 8] = [
    Duration::ZERO,
    NANO,
    Duration::from_nanos(999_999),
    MILLI,
    TTL,
    Duration::from_millis(u64::MAX),
    Duration::from_secs(u64::MAX),
    Duration::MAX,
];

/// The durations of a request. `None` stands for the default.
#[derive(Clone, Copy, Debug)]
struct Durations {
    ttl: Duration,
    wait: Option<Duration>,
    hold_at_least: Option<Duration>,
    max_hold: Option<Duration>,
}

impl Durations {
    fn request(self, locks: &LockManager, key: &str) -> LockRequest {
        let request = locks.lock(key).ttl(self.ttl);
        let request = self.wait.into_iter().fold(request, LockRequest::wait);
        let hold_at_least = self.hold_at_least.into_iter();
        let request = hold_at_least.fold(request, LockRequest::hold_at_least);
        self.max_hold
            .into_iter()
            .fold(request, LockRequest::max_hold)
    }

    /// Whether the documentation allows this combination.
    fn is_valid(self) -> bool {
        // A TTL above `max_ttl` is not an error. It is shortened.
        let ttl = self.ttl.min(MAX_TTL);
        ttl >= Duration::from_millis(3)
            && self.hold_at_least.is_none_or(|least| least <= MAX_TTL)
            && self.max_hold.is_none_or(|most| most >= ttl)
    }

    fn all() -> Vec<Self> {
        let options = || EXTREMES.into_iter().map(Some).chain([None]);
        let mut all = Vec::new();
        for ttl in EXTREMES {
            for wait in options() {
                for hold_at_least in options() {
                    for max_hold in options() {
                        all.push(Self {
                            ttl,
                            wait,
                            hold_at_least,
                            max_hold,
                        });
                    }
                }
            }
        }
        all
    }
}

#[tokio::test(start_paused = true)]
async fn every_combination_works_or_is_an_error() {
    let locks = LockManager::in_memory();
    let mut granted = 0;
    for durations in Durations::all() {
        let outcome = durations.request(&locks, "k").acquire().await;
        match outcome {
            Ok(lease) => {
                assert!(durations.is_valid(), "invalid, but granted: {durations:?}");
                assert!(lease.remaining() < durations.ttl && !lease.is_lost());
                lease.extend().await.expect("held");
                let started = Instant::now();
                lease.release().await.expect("released");
                let next = locks.lock("k").ttl(TTL).wait(MAX_TTL).acquire().await;
                next.expect("free after hold_at_least")
                    .release()
                    .await
                    .expect("released");
                let hold_at_least = durations.hold_at_least.unwrap_or_default();
                let limit = hold_at_least + MILLI * 300;
                assert!(started.elapsed() <= limit, "{durations:?}");
                granted += 1;
            }
            Err(LockError::InvalidTtl { .. }) => {
                assert!(!durations.is_valid(), "valid, but refused: {durations:?}");
            }
            Err(error) => panic!("{durations:?}: {error}"),
        }
        let body = durations.request(&locks, "body").run(|_| async { 7 }).await;
        assert_eq!(
            body.is_ok(),
            durations.is_valid(),
            "{durations:?}: {body:?}"
        );
        advance(MAX_TTL).await;
    }
    assert!(granted > 100, "{granted}");
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_a_busy_lock_exactly_as_long_as_requested() {
    let locks = LockManager::in_memory();
    let lease = locks.lock("k").ttl(TTL).acquire().await.expect("free");
    for durations in Durations::all()
        .into_iter()
        .filter(|durations| durations.is_valid())
    {
        let started = Instant::now();
        let outcome = timeout(MAX_TTL, durations.request(&locks, "k").acquire()).await;
        let wait = durations.wait.unwrap_or_default();
        match outcome {
            Ok(Err(error)) => {
                assert!(error.is_busy(), "{durations:?}: {error}");
                let waited = started.elapsed();
                assert!(
                    waited >= wait && waited <= wait + MILLI * 2,
                    "{durations:?}: {waited:?}"
                );
            }
            Ok(Ok(_)) => panic!("{durations:?}: two holders"),
            Err(_) => assert!(wait > MAX_TTL, "{durations:?}: the wait is too long"),
        }
    }
    assert!(!lease.is_lost(), "the lease was not renewed");
}

#[tokio::test]
async fn extreme_durations_work_or_are_errors_on_a_server() {
    let fleet = Fleet::start(1);
    let locks = fleet.patient_manager().await;
    let default = Durations {
        ttl: TTL,
        wait: None,
        hold_at_least: None,
        max_hold: None,
    };
    for extreme in EXTREMES {
        let requests = [
            Durations {
                ttl: extreme,
                ..default
            },
            Durations {
                wait: Some(extreme),
                ..default
            },
            Durations {
                hold_at_least: Some(extreme),
                ..default
            },
            Durations {
                max_hold: Some(extreme),
                ..default
            },
        ];
        for (number, durations) in requests.into_iter().enumerate() {
            let key = format!("{number} {extreme:?}");
            let outcome = durations.request(&locks, &key).fenced(true).acquire().await;
            fleet.assert_no_key_without_ttl();
            assert_eq!(
                outcome.is_ok(),
                durations.is_valid(),
                "{durations:?}: {outcome:?}"
            );
            drop(outcome);
            if durations.hold_at_least == Some(TTL) {
                eventually(DEADLINE, "the release has arrived", || {
                    fleet.servers()[0].pttl(&key) > 0
                })
                .await;
                let remaining = fleet.servers()[0].pttl(&key);
                assert!(remaining <= 10_000, "{remaining} ms");
            } else {
                fleet.assert_no_keys(&key).await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_manager_with_extreme_durations_works_or_is_not_built() {
    let year = DAY * 365;
    let extremes = || {
        let limits = [
            MILLI * 2,
            MILLI * 10,
            TTL,
            DAY,
            DAY + NANO,
            year,
            year + NANO,
        ];
        EXTREMES.into_iter().chain(limits)
    };
    let mut built = 0;
    for max_ttl in extremes() {
        for node_timeout in extremes() {
            for fence_ttl in extremes() {
                let durations = format!("{max_ttl:?} {node_timeout:?} {fence_ttl:?}");
                let valid = (MILLI * 10..=DAY).contains(&max_ttl)
                    && (MILLI..=TTL).contains(&node_timeout)
                    && node_timeout < max_ttl
                    && (max_ttl..=year).contains(&fence_ttl);
                let builder = LockManager::builder().node(memory());
                let builder = builder.max_ttl(max_ttl).node_timeout(node_timeout);
                let locks = match builder.fence_ttl(fence_ttl).build() {
                    Ok(locks) => locks,
                    Err(ConfigError::OutOfRange(_)) => {
                        assert!(!valid, "valid, but refused: {durations}");
                        continue;
                    }
                    Err(error) => panic!("{durations}: {error}"),
                };
                assert!(valid, "invalid, but built: {durations}");
                built += 1;
                let request = locks.lock("k").ttl(max_ttl).fenced(true);
                let lease = request
                    .hold_at_least(max_ttl)
                    .acquire()
                    .await
                    .expect("free");
                assert!(lease.fence().is_some());
                lease.release().await.expect("released");
                let busy = locks.lock("k").ttl(max_ttl).acquire().await;
                assert!(busy.is_err_and(|error| error.is_busy()), "{durations}");
                advance(max_ttl).await;
                let next = locks.lock("k").ttl(max_ttl).acquire().await;
                next.expect("free").release().await.expect("released");
            }
        }
    }
    assert!(built > 10, "{built}");
}

#[tokio::test]
async fn a_server_accepts_the_longest_durations() {
    let fleet = Fleet::start(1);
    let builder = fleet.builder().max_ttl(DAY).fence_ttl(DAY * 365);
    let locks = builder
        .node_timeout(TTL)
        .build()
        .expect("a valid configuration");
    let request = locks.lock("k").ttl(DAY).hold_at_least(DAY).fenced(true);
    let lease = request
        .max_hold(Duration::MAX)
        .wait(Duration::MAX)
        .acquire();
    let lease = lease.await.expect("free");
    lease.extend().await.expect("held");
    assert!(lease.remaining() > DAY * 9 / 10 && lease.fence().is_some());
    lease.release().await.expect("released");
    let server = &fleet.servers()[0];
    assert!((1..=86_400_000).contains(&server.pttl("k")));
    assert!(server.pttl("{k}:fence") > 364 * 86_400_000);
    fleet.assert_no_key_without_ttl();
}

/// Redis counts in milliseconds.
#[tokio::test(start_paused = true)]
async fn a_lock_is_kept_even_for_the_last_microseconds_of_hold_at_least() {
    let locks = LockManager::in_memory();
    let request = || locks.lock("k").ttl(TTL);
    for remaining in [
        NANO,
        Duration::from_micros(1),
        Duration::from_micros(500),
        MILLI.saturating_sub(NANO),
    ] {
        let lease = request().hold_at_least(TTL / 2).acquire().await;
        let lease = lease.expect("free");
        advance((TTL / 2).saturating_sub(remaining)).await;
        lease.release().await.expect("released");
        let busy = request().acquire().await;
        assert!(
            busy.is_err_and(|error| error.is_busy()),
            "free {remaining:?} too early"
        );
        advance(remaining).await;
        let next = request().acquire().await.expect("hold_at_least is over");
        next.release().await.expect("released");
    }
}

/// The bodies end shortly before or after `hold_at_least`, often within the same millisecond.
#[tokio::test]
async fn a_release_at_the_end_of_hold_at_least_frees_the_lock() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    for micros in (0..4_000).step_by(20) {
        let hold_at_least = Duration::from_micros(micros);
        let request = locks
            .lock("k")
            .ttl(TTL)
            .wait(DEADLINE)
            .hold_at_least(hold_at_least);
        let body = |_| async { std::thread::sleep(Duration::from_micros(micros / 2)) };
        request.run(body).await.expect("free soon");
        fleet.assert_no_key_without_ttl();
    }
    fleet.assert_no_keys("k").await;
}

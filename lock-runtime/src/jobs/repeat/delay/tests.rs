//! Replicas with different clocks share an in-memory node, on tokio's paused clock.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::config::{DEFAULT_MAX_TTL, DEFAULT_NODE_TIMEOUT};
use crate::context::{Context, TestMode};
use crate::manager::{LockManager, ManagerInner};
use crate::node::{MemoryNode, Node};
use crate::quorum::{Fences, Quorum};
use crate::runtime::Runtime;
use crate::util::random::seeded;
use crate::util::wall_clock::{WallClock, span};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);

/// tokio rounds each sleep up to a millisecond.
const ROUNDING: Duration = Duration::from_millis(3);

#[derive(Clone, Copy, Debug)]
struct Run {
    replica: usize,
    /// Since the midnight at which the service started.
    due: Duration,
    /// By the replica's clock.
    delay: Duration,
}

#[derive(Clone, Copy)]
struct Service {
    cron: &'static str,
    catch_up: Duration,
    attempts: u32,
    /// How many further jobs the closure calls. Their runs are not recorded.
    other_jobs: usize,
    /// How many milliseconds each replica's clock is ahead.
    clocks: &'static [u64],
    is_for_tests: bool,
    /// How long the run for the first due time takes.
    first_run: Duration,
    outcome: Result<(), ()>,
}

const SERVICE: Service = Service {
    cron: "* * * * *",
    catch_up: HOUR,
    attempts: 3,
    other_jobs: 0,
    clocks: &[50, 5, 0],
    is_for_tests: false,
    first_run: Duration::ZERO,
    outcome: Ok(()),
};

impl Service {
    fn manager(self, node: &MemoryNode, clock: WallClock) -> LockManager {
        let nodes = [Arc::new(node.connection()) as Arc<dyn Node>].into();
        let mut context = Context::new("", DEFAULT_MAX_TTL, Runtime::of_caller());
        context.wall_clock = clock;
        context.test_mode = self.is_for_tests.then_some(TestMode::InMemory);
        let quorum = Quorum::new(nodes, DEFAULT_NODE_TIMEOUT, Fences::default(), context);
        let inner = Arc::new(ManagerInner::new(quorum));
        LockManager { inner }
    }

    /// Returns all runs in their order.
    async fn run_for(self, time: Duration) -> Vec<Run> {
        let _seeded = seeded(1);
        let midnight: SystemTime = UNIX_EPOCH + 24 * 20_000 * HOUR;
        let node = MemoryNode::with_clock(WallClock::starting_at(midnight));
        let ((ran, mut runs), mut repeats) = (unbounded_channel(), JoinSet::new());
        for (replica, ahead) in self.clocks.iter().enumerate() {
            let clock = WallClock::starting_at(midnight + Duration::from_millis(*ahead));
            let (locks, ran) = (self.manager(&node, clock.clone()), ran.clone());
            let job = |key| locks.lock(key).cron(self.cron).catch_up(self.catch_up);
            let (job, others) = (job(0), (1..=self.other_jobs).map(job).collect::<Vec<_>>());
            let repeat = locks.repeat(move || {
                let (ran, clock) = (ran.clone(), clock.clone());
                let recorded = job.clone().run(async move |lease| {
                    let due = lease.due().expect("a due time");
                    let run = Run {
                        replica,
                        due: span(midnight, due),
                        delay: span(due, clock.now()),
                    };
                    ran.send(run).expect("the test listens");
                    if due == midnight && !self.first_run.is_zero() {
                        sleep(self.first_run).await;
                    }
                    self.outcome
                });
                let others = others.iter().map(|job| job.clone().run(async |_| ()));
                join(recorded, join_all(others)).map(|(outcome, _)| outcome)
            });
            repeats.spawn(repeat.attempts(self.attempts));
        }

        sleep(time).await;
        std::iter::from_fn(|| runs.try_recv().ok()).collect()
    }
}

fn due_times(runs: &[Run]) -> Vec<Duration> {
    runs.iter().map(|run| run.due).collect()
}

#[tokio::test(start_paused = true)]
async fn each_replica_starts_at_least_a_fifth_of_the_runs() {
    for (other_jobs, minutes) in [(0, 300), (19, 75)] {
        let service = Service {
            other_jobs,
            ..SERVICE
        };
        let runs = service.run_for((minutes - 1) * MINUTE + MINUTE / 2).await;
        let expected: Vec<_> = (0..minutes).map(|n| n * MINUTE).collect();
        assert_eq!(due_times(&runs), expected);
        assert!(runs.iter().all(|run| run.delay <= SECOND + ROUNDING));
        for replica in 0..3 {
            let share = runs.iter().filter(|run| run.replica == replica).count();
            assert!(
                share * 5 >= runs.len(),
                "replica {replica} has started {share} runs"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_manager_for_tests_stays_exact() {
    let service = Service {
        is_for_tests: true,
        ..SERVICE
    };
    let runs = service.run_for(19 * MINUTE + MINUTE / 2).await;
    assert_eq!(runs.len(), 20);
    assert!(
        runs[1..].iter().all(|run| run.delay <= ROUNDING),
        "{runs:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_delay_fits_the_window_of_its_own_due_time() {
    let in_minute =
        |day: u32| (0..60).map(move |n| (24 * day + 14) * HOUR + 2 * MINUTE + n * SECOND);
    let every_second = (0..200).map(|n| n * SECOND).collect();
    let daily_burst: Vec<_> = (0..4).flat_map(in_minute).collect();
    for (cron, time, expected) in [
        ("* * * * * *", 199 * SECOND + SECOND / 2, every_second),
        ("*/1 2 14 * * *", 4 * 24 * HOUR, daily_burst),
    ] {
        let clocks = &[0];
        let runs = Service {
            cron,
            clocks,
            ..SERVICE
        }
        .run_for(time)
        .await;
        assert_eq!(due_times(&runs), expected, "{cron}");
        for pair in runs.windows(2) {
            let window = pair[1].due.saturating_sub(pair[0].due);
            assert!(
                pair[0].delay <= SECOND.min(window / 60) + ROUNDING,
                "{pair:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_whose_run_has_failed_goes_last() {
    // With an hour, each window opens as the previous one closes.
    for (catch_up, earliest_ms) in [(HOUR, 1300), (MINUTE / 2, 800)] {
        for attempts in [1, 3, 90] {
            let service = Service {
                catch_up,
                attempts,
                clocks: &[0],
                outcome: Err(()),
                ..SERVICE
            };
            let runs = service.run_for(239 * SECOND).await;
            assert_eq!(runs.last().map(|run| run.due), Some(3 * MINUTE));
            let earliest = runs[1..].iter().map(|run| run.delay).min();
            let earliest = earliest.expect("there are runs").as_millis();
            assert!(
                earliest.abs_diff(earliest_ms) <= 3,
                "{attempts}: {earliest}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_last_attempt_that_fails_after_the_next_due_time_does_not_skip_it() {
    for first_run_ms in [59_900, 60_100, 90_000, 119_000, 119_900] {
        let service = Service {
            attempts: 1,
            clocks: &[0],
            first_run: Duration::from_millis(first_run_ms),
            outcome: Err(()),
            ..SERVICE
        };
        let runs = service.run_for(150 * SECOND).await;
        let expected = [Duration::ZERO, MINUTE, 2 * MINUTE];
        assert_eq!(due_times(&runs), expected, "{first_run_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lone_replica_retries_a_run_that_fails_late_in_its_window() {
    let service = Service {
        catch_up: SECOND,
        attempts: 2,
        clocks: &[0],
        first_run: SECOND * 3 / 4,
        outcome: Err(()),
        ..SERVICE
    };

    let runs = service.run_for(MINUTE / 2).await;
    assert_eq!(due_times(&runs), [Duration::ZERO; 2]);
}

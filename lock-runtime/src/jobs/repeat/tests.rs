//! Simulates up to a year of a nightly job on ten pods, with daily rollouts, crashes, panics and outages. Set
//! `LOCK_SEED` for a different sequence of faults.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use fastrand::Rng;
use jiff::civil::{Date, DateTime, date};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::context::TestMode;
use crate::manager::{LockManager, embedded};
use crate::node::MemoryNode;
use crate::util::wall_clock::WallClock;

const SECOND: Duration = Duration::from_secs(1);
const RUN: Duration = Duration::from_secs(2);
const TTL: Duration = Duration::from_secs(3);
const CATCH_UP: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Rollout,
    Crash,
    Panic,
    TwoNodesDown,
    ShortOutage,
    AllPodsLate,
    /// The pod crashes after the body but before storing the last-run record. Only this fault causes a second success.
    CrashBeforeRecord,
    /// An outage that covers the whole catch-up window, so the job must not run.
    LongOutage,
}

const FAULTS: [Fault; 8] = [
    Fault::Rollout,
    Fault::Crash,
    Fault::Panic,
    Fault::TwoNodesDown,
    Fault::ShortOutage,
    Fault::AllPodsLate,
    Fault::CrashBeforeRecord,
    Fault::LongOutage,
];

#[derive(Debug, Default)]
struct Night {
    /// The fault to inject into the night's first run.
    fault: Option<Fault>,
    /// The pod number, due time and start time of each run.
    runs: Vec<(usize, Option<SystemTime>, SystemTime)>,
    successes: usize,
}

struct Pod {
    locks: LockManager,
    connections: [Arc<MemoryNode>; 5],
    task: JoinHandle<()>,
}

struct World {
    zone: &'static str,
    nodes: [MemoryNode; 5],
    pods: BTreeMap<usize, Pod>,
    night: Arc<Mutex<Night>>,
}

fn set_available(nodes: &[Arc<MemoryNode>], is_available: bool) {
    for node in nodes {
        node.set_available(is_available);
    }
}

impl World {
    fn start(&mut self, number: usize) {
        let connections = self
            .nodes
            .each_ref()
            .map(|node| Arc::new(node.connection()));
        let locks = embedded(connections.clone(), TestMode::InMemory);
        let job = locks
            .lock("job")
            .ttl(TTL)
            .cron("15 2 * * *")
            .zone(self.zone)
            .catch_up(CATCH_UP);
        let shared = (Arc::clone(&self.night), connections.clone());
        let repeat = locks.repeat(move || {
            let (night, nodes) = shared.clone();
            job.clone().run(move |lease| async move {
                let night = || night.lock().expect("not poisoned");
                night()
                    .runs
                    .push((number, lease.due(), nodes[0].clock.now()));
                let fault = night().fault.take();
                sleep(RUN).await;
                match fault {
                    Some(Fault::Panic) => std::panic::resume_unwind(Box::new("by the test")),
                    Some(Fault::CrashBeforeRecord) => set_available(&nodes, false),
                    _ => {}
                }
                night().successes += 1;
            })
        });
        let task = tokio::spawn(async { repeat.await.expect("valid settings") });
        self.pods.insert(
            number,
            Pod {
                locks,
                connections,
                task,
            },
        );
    }

    fn crash(&mut self, number: usize) {
        let pod = self.pods.remove(&number).expect("a pod");
        set_available(&pod.connections, false);
        pod.task.abort();
    }

    async fn rollout(&mut self) {
        for number in 0..10 {
            if let Some(pod) = self.pods.remove(&number) {
                pod.locks.shutdown(SECOND / 10).await;
                pod.task.await.expect("repeat ends");
            }
            self.start(number);
        }
    }

    async fn outage(&self, nodes: usize, time: Duration) {
        for pod in self.pods.values() {
            set_available(&pod.connections[..nodes], false);
        }
        sleep(time).await;
        for pod in self.pods.values() {
            set_available(&pod.connections, true);
        }
    }

    /// Injects `fault`. Must be called one second before the due time.
    async fn inject(&mut self, fault: Fault, rng: &mut Rng) {
        self.night.lock().expect("not poisoned").fault = Some(fault);
        let within_run = SECOND + Duration::from_millis(rng.u64(100..1800));
        match fault {
            Fault::Rollout => {
                sleep(within_run).await;
                self.rollout().await;
            }
            Fault::Crash | Fault::CrashBeforeRecord => {
                sleep(if fault == Fault::Crash {
                    within_run
                } else {
                    RUN * 2
                })
                .await;
                let (runner, ..) = self.night.lock().expect("not poisoned").runs[0];
                self.crash(runner);
            }
            Fault::Panic => {}
            Fault::TwoNodesDown => {
                sleep(within_run).await;
                self.outage(2, CATCH_UP).await;
            }
            Fault::ShortOutage => self.outage(3, SECOND * rng.u32(2..45)).await,
            Fault::LongOutage => self.outage(3, CATCH_UP + SECOND * 2).await,
            Fault::AllPodsLate => {
                (0..10).for_each(|number| self.crash(number));
                sleep(SECOND * rng.u32(2..60)).await;
                self.rollout().await;
            }
        }
    }
}

/// The tested zones, each with the end of the daylight saving gap that skips 02:15, and the day on which daylight
/// saving time ends.
const ZONES: [(&str, DateTime, Date); 3] = [
    (
        "Europe/Berlin",
        date(2025, 3, 30).at(3, 0, 0, 0),
        date(2025, 10, 26),
    ),
    (
        "America/New_York",
        date(2025, 3, 9).at(3, 0, 0, 0),
        date(2025, 11, 2),
    ),
    (
        "Australia/Lord_Howe",
        date(2025, 10, 5).at(2, 30, 0, 0),
        date(2025, 4, 6),
    ),
];

async fn simulate(zone: &'static str, after_gap: DateTime, mut day: Date, days: u32) {
    let seed = u64::from((day.day_of_year() + after_gap.day_of_year()).unsigned_abs());
    let seed = std::env::var("LOCK_SEED").map_or(seed, |seed| seed.parse().expect("a number"));
    let mut rng = Rng::with_seed(seed);
    let _seed_guard = crate::util::random::seeded(seed);
    let local = |time: DateTime| {
        SystemTime::try_from(time.in_tz(zone).expect("a zone").timestamp()).expect("a time")
    };

    let clock = WallClock::starting_at(local(day.at(0, 0, 0, 0)));
    let nodes = [(); 5].map(|()| MemoryNode::with_clock(clock.clone()));
    let mut world = World {
        zone,
        nodes,
        pods: BTreeMap::new(),
        night: Arc::default(),
    };
    world.rollout().await;
    for _ in 0..days {
        let due = local(if day == after_gap.date() {
            after_gap
        } else {
            day.at(2, 15, 0, 0)
        });
        let fault = FAULTS[rng.usize(..FAULTS.len())];
        clock.sleep_until(due - SECOND).await;
        world.inject(fault, &mut rng).await;
        sleep(SECOND * rng.u32(7200..70_000)).await;
        world.rollout().await;
        let night = std::mem::take(&mut *world.night.lock().expect("not poisoned"));
        let (runs, successes) = match fault {
            Fault::LongOutage => (0..=0, 0),
            Fault::TwoNodesDown | Fault::ShortOutage | Fault::AllPodsLate => (1..=1, 1),
            Fault::Crash | Fault::Panic => (2..=2, 1),
            Fault::CrashBeforeRecord => (2..=2, 2),
            // Each old pod may take over the job, only to be stopped by the rollout in turn.
            Fault::Rollout => (2..=11, 1),
        };
        let is_in_time = night
            .runs
            .iter()
            .all(|(_, of, began)| *of == Some(due) && (due..due + CATCH_UP).contains(began));
        assert!(
            is_in_time && runs.contains(&night.runs.len()) && night.successes == successes,
            "seed {seed}, {day}, {fault:?}: {night:?}"
        );
        day = day.tomorrow().expect("a day");
    }
}

mod slow {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_due_time_succeeds_once_in_the_weeks_when_the_offset_changes() {
        for (zone, summer_time, winter_time) in ZONES {
            for change in [summer_time.date(), winter_time] {
                simulate(
                    zone,
                    summer_time,
                    change.saturating_sub(jiff::Span::new().days(5)),
                    12,
                )
                .await;
            }
        }
    }
}

mod long {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_due_time_of_a_year_succeeds_once_in_berlin() {
        let (zone, summer_time, _) = ZONES[0];
        simulate(zone, summer_time, date(2025, 1, 1), 365).await;
    }

    #[tokio::test(start_paused = true)]
    async fn each_due_time_of_a_year_succeeds_once_in_new_york() {
        let (zone, summer_time, _) = ZONES[1];
        simulate(zone, summer_time, date(2025, 1, 1), 365).await;
    }

    #[tokio::test(start_paused = true)]
    async fn each_due_time_of_a_year_succeeds_once_in_lord_howe() {
        let (zone, summer_time, _) = ZONES[2];
        simulate(zone, summer_time, date(2025, 1, 1), 365).await;
    }
}

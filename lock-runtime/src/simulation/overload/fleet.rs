//! A fleet of clients that receive calls at random, however many are still in progress. Each call has its own key, and
//! each client also holds one lock throughout, like a running job.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{sleep, sleep_until};

use crate::LockError;
use crate::manager::LockManager;
use crate::simulation::clock::Clock;
use crate::simulation::network::{CAPACITY, LimitedRate, Shared};
use crate::simulation::rng::Rng;
use crate::simulation::scenario::Scenario;
use crate::simulation::workload;
use crate::simulation::world::{self, Task};
use crate::util::mutex::Locked;

const TTL: u64 = 8_000;
pub(super) const WAIT: u64 = 2_000;

#[derive(Clone, Debug)]
pub(super) struct Fleet {
    pub(super) seed: u64,
    pub(super) clients: usize,
    pub(super) nodes: usize,
    pub(super) wait: u64,
    /// How long each call holds its lock.
    pub(super) body: u64,
    pub(super) servers: LimitedRate,
}

impl Default for Fleet {
    fn default() -> Self {
        Self {
            seed: 1,
            clients: 10,
            nodes: 3,
            wait: WAIT,
            body: 20,
            servers: LimitedRate::default(),
        }
    }
}

impl Fleet {
    /// The calls per second that the servers can complete. A renewal costs three quarters of a call without one.
    pub(super) fn capacity(&self) -> u64 {
        let renewals = self.body / (TTL / 3);
        CAPACITY * 4 / (4 + 3 * renewals)
    }
}

/// A period with a constant load.
#[derive(Clone, Debug)]
pub(super) struct Phase {
    pub(super) time: Range<u64>,
    /// The offered load, in percent of the [capacity](Fleet::capacity).
    pub(super) load: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Succeeded,
    NoQuorum,
    /// Any other error, such as `Busy` or `Lost`.
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Call {
    pub(super) began: u64,
    /// When the body of a successful call started.
    pub(super) acquired: Option<u64>,
    pub(super) ended: u64,
    pub(super) ending: Ending,
}

impl Call {
    pub(super) fn latency(&self) -> u64 {
        self.ended - self.began
    }

    pub(super) fn has_succeeded(&self) -> bool {
        self.ending == Ending::Succeeded
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) calls: Vec<Call>,
    /// The calls that were meant to hold a lock throughout.
    pub(super) jobs: Vec<Call>,
    pub(super) violations: Vec<String>,
}

pub(super) fn run(fleet: &Fleet, phases: &[Phase]) -> Report {
    let load_end = phases.last().map_or(0, |phase| phase.time.end);
    // By then, every call has ended, and so have the retries of its release.
    let end = load_end + fleet.wait + fleet.body + 2 * TTL;
    let scenario = Scenario::with_limited_rate(
        fleet.seed,
        fleet.clients,
        fleet.nodes,
        fleet.servers.clone(),
        end,
    );
    let report = Arc::new(Mutex::new(Report::default()));
    let outcome = world::run_with(scenario, |client, clock, shared| {
        let nodes = workload::nodes(client, clock, shared);
        let member = Member {
            fleet: fleet.clone(),
            client,
            clock,
            manager: workload::manager(client, clock, shared, nodes, TTL),
            shared: Arc::clone(shared),
            report: Arc::clone(&report),
        };
        let job: Task = Box::pin(member.clone().hold_until(load_end));
        vec![job, Box::pin(member.receive_calls(phases.to_vec()))]
    });
    let mut report = std::mem::take(&mut *report.locked());
    report.violations = outcome.violations;
    report
}

#[derive(Clone)]
struct Member {
    fleet: Fleet,
    client: usize,
    clock: Clock,
    manager: LockManager,
    shared: Arc<Shared>,
    report: Arc<Mutex<Report>>,
}

impl Member {
    async fn hold_until(self, end: u64) {
        let end = self.clock.at(end);
        let key = format!("job-{}", self.client);
        let job = self.call(key, async move { sleep_until(end).await }).await;
        self.report.locked().jobs.push(job);
        self.shared.network().recorder.finished_workers += 1;
    }

    async fn receive_calls(self, phases: Vec<Phase>) {
        let mut rng = Rng::new(self.fleet.seed, 16 + self.client as u64);
        let clients = self.fleet.clients as u64;
        let body = Duration::from_millis(self.fleet.body);
        for Phase { time, load } in phases {
            let per_second = self.fleet.capacity() * load / 100;
            for at in time.filter(|_| rng.between(1, 1_000 * clients) <= per_second) {
                sleep_until(self.clock.at(at)).await;
                let member = self.clone();
                tokio::spawn(async move {
                    let key = format!("order-{}-{at}", member.client);
                    let call = member.call(key, async move { sleep(body).await }).await;
                    member.report.locked().calls.push(call);
                });
            }
        }
        self.shared.network().recorder.finished_workers += 1;
    }

    async fn call(&self, key: String, body: impl Future<Output = ()> + Send + 'static) -> Call {
        let began = self.clock.now();
        let request = self.manager.lock(key).ttl(Duration::from_millis(TTL));
        let request = request.wait(Duration::from_millis(self.fleet.wait));
        let clock = self.clock;
        let call = request.run(|_| async move {
            let acquired = clock.now();
            body.await;
            acquired
        });
        let result = call.await;
        let ending = match result {
            Ok(_) => Ending::Succeeded,
            Err(LockError::NoQuorum { .. }) => Ending::NoQuorum,
            Err(_) => Ending::Other,
        };
        Call {
            began,
            acquired: result.ok(),
            ended: self.clock.now(),
            ending,
        }
    }
}

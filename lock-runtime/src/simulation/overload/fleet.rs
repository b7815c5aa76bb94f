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

const SEED: u64 = 1;
const CLIENTS: usize = 10;
const TTL: u64 = 8_000;
pub(super) const WAIT: u64 = 2_000;
const BODY: Duration = Duration::from_millis(20);

/// A period with a constant load.
#[derive(Clone, Debug)]
pub(super) struct Phase {
    pub(super) time: Range<u64>,
    /// The offered load, in percent of [`CAPACITY`].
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

/// Runs the phases, with all servers paused during `pause`.
pub(super) fn run(phases: &[Phase], pause: Range<u64>) -> Report {
    let load_end = phases.last().map_or(0, |phase| phase.time.end);
    // By then, every call has ended, and so have the retries of its release.
    let end = load_end + WAIT + 2 * TTL;
    let scenario = Scenario::with_limited_rate(SEED, CLIENTS, LimitedRate { pause }, end);
    let report = Arc::new(Mutex::new(Report::default()));
    let outcome = world::run_with(scenario, |client, clock, shared| {
        let nodes = workload::nodes(client, clock, shared);
        let member = Member {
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
        let mut rng = Rng::new(SEED, 16 + self.client as u64);
        for Phase { time, load } in phases {
            let per_second = CAPACITY * load / 100;
            for at in time.filter(|_| rng.between(1, 1_000 * CLIENTS as u64) <= per_second) {
                sleep_until(self.clock.at(at)).await;
                let member = self.clone();
                tokio::spawn(async move {
                    let key = format!("order-{}-{at}", member.client);
                    let call = member.call(key, async { sleep(BODY).await }).await;
                    member.report.locked().calls.push(call);
                });
            }
        }
        self.shared.network().recorder.finished_workers += 1;
    }

    async fn call(&self, key: String, body: impl Future<Output = ()> + Send + 'static) -> Call {
        let began = self.clock.now();
        let request = self.manager.lock(key).ttl(Duration::from_millis(TTL));
        let request = request.wait(Duration::from_millis(WAIT));
        let ending = match request.run(|_| body).await {
            Ok(()) => Ending::Succeeded,
            Err(LockError::NoQuorum { .. }) => Ending::NoQuorum,
            Err(_) => Ending::Other,
        };
        Call {
            began,
            ended: self.clock.now(),
            ending,
        }
    }
}

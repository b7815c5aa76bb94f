//! A fleet of clients that receive calls at random, however many are still in progress. Each call has its own key, and
//! each client also holds one lock throughout, like a running job.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use tokio::time::{sleep, sleep_until};

use super::kind::Kind;
use crate::LockError;
use crate::manager::{LockManager, LockRequest};
use crate::simulation::clock::Clock;
use crate::simulation::network::{LimitedRate, Shared};
use crate::simulation::rng::Rng;
use crate::simulation::scenario::Scenario;
use crate::simulation::workload;
use crate::simulation::world::{self, Task};
use crate::util::mutex::Locked;

const TTL: u64 = 8_000;
pub(super) const WAIT: u64 = 2_000;

/// A call that takes this much longer than its body after acquiring the lock has had a timeout.
const SLOW_END: u64 = 250;

/// One in this many of the other calls is retried too. Retrying all of them would change the load.
const RETRY_RARITY: u64 = 50;

#[derive(Clone, Debug)]
pub(super) struct Fleet {
    pub(super) seed: u64,
    pub(super) clients: usize,
    pub(super) nodes: usize,
    pub(super) kind: Kind,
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
            kind: Kind::Plain,
            wait: WAIT,
            body: 20,
            servers: LimitedRate::default(),
        }
    }
}

impl Fleet {
    /// The calls per second that the servers can complete, according to the server time of one unloaded call.
    pub(super) fn capacity(&self) -> u64 {
        let idle = Self {
            clients: 1,
            nodes: 1,
            servers: LimitedRate::default(),
            ..self.clone()
        };
        let report = run_members(&idle, 0, |member| vec![Box::pin(member.measure_call())]);
        assert_eq!(report.violations.first(), None);
        1_000 / report.server_time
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
    Lost,
    /// Any other error, such as `Busy`.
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
    /// The keys whose body has run to its end.
    finished: BTreeSet<String>,
    /// How many finished calls were retried, and the keys whose body then ran again.
    pub(super) retries: usize,
    pub(super) repeated: Vec<String>,
    /// The result of [`Member::measure_call`].
    server_time: u64,
    pub(super) violations: Vec<String>,
}

pub(super) fn run(fleet: &Fleet, phases: &[Phase]) -> Report {
    let load_end = phases.last().map_or(0, |phase| phase.time.end);
    let capacity = fleet.capacity();
    run_members(fleet, load_end, |member| {
        let job: Task = Box::pin(member.clone().hold_until(load_end));
        vec![
            job,
            Box::pin(member.receive_calls(phases.to_vec(), capacity)),
        ]
    })
}

fn run_members(fleet: &Fleet, load_end: u64, tasks: impl Fn(Member) -> Vec<Task>) -> Report {
    // By then, every call has ended, and so have its client's retry and the retries of its release.
    let end = load_end + fleet.wait + fleet.body + 6 * TTL;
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
        tasks(Member {
            fleet: fleet.clone(),
            client,
            clock,
            manager: workload::manager(client, clock, shared, nodes, TTL),
            shared: Arc::clone(shared),
            report: Arc::clone(&report),
        })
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
        let job = self
            .call(Kind::Plain, &key, async move { sleep_until(end).await })
            .await;
        self.report.locked().jobs.push(job);
        self.shared.network().recorder.finished_workers += 1;
    }

    async fn measure_call(self) {
        assert!(self.order("order-0").await.has_succeeded());
        // Some requests follow the end of the call.
        sleep(Duration::from_secs(1)).await;
        let mut network = self.shared.network();
        self.report.locked().server_time = network.server_time;
        network.recorder.finished_workers += 1;
    }

    async fn receive_calls(self, phases: Vec<Phase>, capacity: u64) {
        let mut rng = Rng::new(self.fleet.seed, 16 + self.client as u64);
        let clients = self.fleet.clients as u64;
        for Phase { time, load } in phases {
            let per_second = capacity * load / 100;
            for at in time.filter(|_| rng.between(1, 1_000 * clients) <= per_second) {
                sleep_until(self.clock.at(at)).await;
                tokio::spawn(self.clone().order_and_retry(at));
            }
        }
        self.shared.network().recorder.finished_workers += 1;
    }

    async fn order_and_retry(self, number: u64) {
        let key = format!("order-{}-{number}", self.client);
        let call = self.order(&key).await;
        self.report.locked().calls.push(call);
        let Some(finished) = call.acquired.map(|at| at + self.fleet.body) else {
            return;
        };
        let is_retried = call.ended >= finished + SLOW_END || number.is_multiple_of(RETRY_RARITY);
        if self.fleet.kind.runs_once() && is_retried {
            // The lock has expired by then, so only the stored success prevents another run.
            sleep_until(self.clock.at(finished + TTL)).await;
            while self.order(&key).await.ending == Ending::NoQuorum {
                sleep(Duration::from_millis(TTL)).await;
            }
            self.report.locked().retries += 1;
        }
    }

    async fn order(&self, key: &str) -> Call {
        let length = Duration::from_millis(self.fleet.body);
        let report = Arc::clone(&self.report);
        let own_key = key.to_owned();
        let body = async move {
            sleep(length).await;
            let mut report = report.locked();
            let earlier = report.finished.replace(own_key);
            report.repeated.extend(earlier);
        };
        self.call(self.fleet.kind, key, body).await
    }

    async fn call(
        &self,
        kind: Kind,
        key: &str,
        body: impl Future<Output = ()> + Send + 'static,
    ) -> Call {
        let began = self.clock.now();
        let configure = |request: LockRequest| {
            let request = request.ttl(Duration::from_millis(TTL));
            request.wait(Duration::from_millis(self.fleet.wait))
        };
        let clock = self.clock;
        let acquired = Arc::new(OnceLock::new());
        let started = Arc::clone(&acquired);
        let body = async move {
            started.get_or_init(|| clock.now());
            body.await;
            Ok(())
        };
        let result = Box::pin(kind.call(&self.manager, key, configure, body)).await;
        let ending = match result {
            Ok(()) => Ending::Succeeded,
            Err(LockError::NoQuorum { .. }) => Ending::NoQuorum,
            Err(LockError::Lost { .. }) => Ending::Lost,
            Err(_) => Ending::Other,
        };
        Call {
            began,
            acquired: acquired.get().copied().filter(|_| result.is_ok()),
            ended: self.clock.now(),
            ending,
        }
    }
}

//! The workload of the simulated clients, which acquire, hold and release locks with randomly chosen APIs and options.

mod background;
#[cfg(feature = "remember")]
mod history;
#[cfg(feature = "remember")]
mod no_return;
mod pause;
#[cfg(feature = "remember")]
mod payments;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::{sleep, sleep_until, timeout};

use super::clock::Clock;
use super::coverage::Situation;
use super::jobs::PERIOD;
use super::network::Shared;
use super::node::SimulatedNode;
use super::recorder::LockId;
use super::rng::Rng;
use super::scenario::{ALL_NODES_VOTE, FAULTS_END, MAX_TTL, MAX_WAIT, NODE_TIMEOUT, Scenario};
use super::world::Task;
use crate::LockError;
use crate::lease::Lease;
use crate::manager::ManagerInner;
use crate::manager::{LockManager, LockRequest};
use crate::node::{Deadline, Node};
use crate::quorum::{Fences, Quorum};
use crate::runtime::Runtime;

/// The wall clock at the start of each world, in milliseconds since 1970.
const START_OF_WORLD: u64 = 1_700_000_000_000;

pub(super) fn workers(client: usize, clock: Clock, shared: &Arc<Shared>) -> Vec<Task> {
    let count = worker_count(client, &shared.scenario);
    start_workers(client, clock, shared, count, |worker| {
        Box::pin(worker.work())
    })
}

/// The workers for [`Scenario::with_refused_result`] and [`Scenario::with_lost_result`].
#[cfg(feature = "remember")]
pub(super) fn holder_or_rival(client: usize, clock: Clock, shared: &Arc<Shared>) -> Vec<Task> {
    start_workers(client, clock, shared, 1, |worker| {
        Box::pin(worker.hold_or_compete())
    })
}

fn start_workers(
    client: usize,
    clock: Clock,
    shared: &Arc<Shared>,
    count: usize,
    work: fn(Worker) -> Task,
) -> Vec<Task> {
    let nodes = nodes(client, clock, shared);
    let manager = manager(client, clock, shared, nodes.clone(), MAX_TTL);
    let start = |worker| -> Task {
        let stream = 16 + (client * 16 + worker) as u64;
        let worker = Worker {
            client,
            number: worker,
            manager: manager.clone(),
            nodes: nodes.clone(),
            clock,
            rng: Rng::new(shared.scenario.seed, stream),
            shared: Arc::clone(shared),
        };
        work(worker)
    };
    (0..count).map(start).collect()
}

/// Returns how many workers a client runs. They share one manager, and therefore its local queue.
fn worker_count(client: usize, scenario: &Scenario) -> usize {
    match (scenario.seed >> client) % 4 {
        0 => 3,
        2 => 2,
        _ => 1,
    }
}

pub(super) fn nodes(client: usize, clock: Clock, shared: &Arc<Shared>) -> Vec<Arc<dyn Node>> {
    (0..shared.scenario.nodes)
        .map(|node| -> Arc<dyn Node> { Arc::new(SimulatedNode::new(client, node, clock, shared)) })
        .collect()
}

pub(super) fn manager(
    client: usize,
    clock: Clock,
    shared: &Arc<Shared>,
    nodes: Vec<Arc<dyn Node>>,
    max_ttl: u64,
) -> LockManager {
    let scenario = Arc::clone(&shared.scenario);
    let mut fences = Fences::default();
    fences.clock = Arc::new(move || wall_clock(clock.now(), &scenario.clock_errors[client]));
    let quorum = Quorum::new(
        nodes,
        Duration::from_millis(shared.scenario.node_timeout),
        fences,
        crate::context::Context::new("", Duration::from_millis(max_ttl), Runtime::of_caller()),
    );
    // The log's throttle is shared by all worlds, and its timer would outlast this one.
    quorum.context.log_timer.start();
    LockManager {
        inner: Arc::new(ManagerInner::new(quorum)),
    }
}

fn wall_clock(now: u64, errors: &[(u64, i64)]) -> SystemTime {
    let error = errors.iter().rev().find(|(from, _)| *from <= now);
    let error = error.map_or(0, |(_, error)| *error);
    let millis = (START_OF_WORLD + now).saturating_add_signed(error);
    UNIX_EPOCH + Duration::from_millis(millis)
}

struct Worker {
    client: usize,
    /// The worker's index within its client.
    number: usize,
    manager: LockManager,
    nodes: Vec<Arc<dyn Node>>,
    clock: Clock,
    rng: Rng,
    shared: Arc<Shared>,
}

struct PlannedRequest {
    keys: Vec<usize>,
    ttl: u64,
    request: LockRequest,
}

impl Worker {
    async fn work(mut self) {
        self.sleep_up_to(30).await;
        while self.clock.now() < FAULTS_END && !self.is_disconnected() {
            self.random_action().await;
            self.sleep_up_to(60).await;
        }
        if !self.is_disconnected() {
            sleep_until(self.clock.at(ALL_NODES_VOTE)).await;
            self.acquire_after_faults().await;
        }
        let handed_over = self.manager.stats().handed_over;
        let recorder = &mut self.shared.network().recorder;
        recorder.finished_workers += 1;
        let second_rounds = self.manager.inner.quorum.second_rounds.get();
        recorder.record_total(self.client, Situation::SecondRound, second_rounds);
        recorder.record_total(self.client, Situation::HandedOver, handed_over);
    }

    fn count(&self, situation: Situation, has_happened: bool) {
        let coverage = &mut self.shared.network().recorder.coverage;
        coverage.add(situation, has_happened.into());
    }

    fn is_disconnected(&self) -> bool {
        let now = self.clock.now();
        self.shared.scenario.is_disconnected(self.client, now)
    }

    async fn sleep_up_to(&mut self, max: u64) {
        sleep(self.up_to(max)).await;
    }

    fn up_to(&mut self, max: u64) -> Duration {
        Duration::from_millis(self.rng.between(0, max))
    }

    fn random_key(&mut self) -> usize {
        self.rng.index(self.shared.scenario.keys)
    }

    /// Checks liveness: once the faults have ended, every caller must get the lock.
    async fn acquire_after_faults(&mut self) {
        #[cfg(feature = "remember")]
        if self.shared.scenario.has_results() {
            return self.pay_after_faults().await;
        }
        if self.shared.scenario.releases_in_background() {
            self.follow_own_release().await;
        }
        let request = self.request(&[0], true).ttl(Duration::from_millis(MAX_TTL));
        let request = request.wait(Duration::from_millis(MAX_WAIT));
        let planned = PlannedRequest {
            keys: vec![0],
            ttl: MAX_TTL,
            request,
        };
        let steps = vec![self.up_to(20)];
        let result = self.run(planned, steps, None).await;
        let recorder = &mut self.shared.network().recorder;
        match result {
            Ok(()) => recorder.coverage.add(Situation::AcquiredAfterFaults, 1),
            Err(error) => recorder.violations.push(format!(
                "client {} did not get the lock after the last fault: {error}",
                self.client
            )),
        }
    }

    async fn random_action(&mut self) {
        #[cfg(feature = "remember")]
        if self.shared.scenario.has_results() {
            return self.pay_at_random().await;
        }
        if self.shared.scenario.has_jobs() {
            return self.run_job().await;
        }
        if self.shared.scenario.has_operator_pauses() && self.rng.one_in(6) {
            return self.pause_and_resume().await;
        }
        if self.rng.one_in(6) {
            return self.watch_only().await;
        }
        if self.rng.one_in(10) && !self.shared.scenario.has_permits() {
            return self.force_release().await;
        }
        let planned = self.plan_request();
        let (steps, max) = if self.shared.scenario.holds_until_lost {
            (8, 300)
        } else {
            let max = if self.rng.one_in(3) { 300 } else { 40 };
            (1 + self.rng.index(5), max)
        };
        let steps: Vec<_> = (0..steps).map(|_| self.up_to(max)).collect();
        match self.rng.index(6) {
            0..3 => {
                let extends = self.rng.one_in(5);
                let extend_after = extends.then(|| self.rng.index(steps.len()));
                // Errors are expected here, because the lock may be busy or get lost.
                let _ = self.run(planned, steps, extend_after).await;
            }
            3 => {
                let cancelled_after = self.up_to(300);
                let _ = timeout(cancelled_after, self.run(planned, steps, None)).await;
            }
            _ => self.hold(planned, &steps).await,
        }
    }

    /// Runs a job, or occasionally forces a release or clears a record. Jobs on even keys use the current or previous
    /// tick, and jobs on odd keys use `every`.
    async fn run_job(&mut self) {
        if self.rng.one_in(20) {
            return self.force_release().await;
        }
        let key = self.random_key();
        let now = self.clock.now();
        let name = format!("key-{key}");
        if self.rng.one_in(40) {
            let _ = self.manager.clear_last_run(&name).await;
            let recorder = &mut self.shared.network().recorder;
            recorder.coverage.add(Situation::JobCleared, 1);
            return;
        }
        let tick =
            (key.is_multiple_of(2)).then(|| now / 200 - self.rng.between(0, 1).min(now / 200));
        let ttl = self.rng.between(60, MAX_TTL);
        let request = self.manager.lock(name).ttl(Duration::from_millis(ttl));
        let request = request.fenced(true).wait(self.up_to(300));
        let request = match tick {
            Some(tick) => request.tick(tick),
            None => request.every(Duration::from_millis(PERIOD)),
        };
        let duration = self.up_to(60);
        let succeeds = !self.rng.one_in(5);
        let client = self.client;
        let clock = self.clock;
        let shared = Arc::clone(&self.shared);
        let body = |lease: Arc<Lease>| {
            let locks = self.record(&[key], ttl, &lease);
            let majority = shared.scenario.nodes / 2 + 1;
            let recorder = &mut shared.network().recorder;
            let run = recorder.job_began(client, (key, tick), lease.fence().unwrap_or(0), majority);
            let shared = Arc::clone(&shared);
            async move {
                let _locks = locks;
                sleep(duration).await;
                if let Some(run) = run.filter(|_| succeeds) {
                    let recorder = &mut shared.network().recorder;
                    recorder.jobs.succeeded(run, clock.now());
                    recorder.coverage.add(Situation::JobSucceeded, 1);
                }
                succeeds.then_some(()).ok_or(())
            }
        };
        let result = request.run(body).await;
        if let Err(LockError::AlreadyDone { .. }) = result {
            let recorder = &mut self.shared.network().recorder;
            recorder.coverage.add(Situation::JobSkipped, 1);
            if !recorder.jobs.has_succeeded((key, tick)) {
                let violation = format!("key {key} is skipped for {tick:?}, but has not succeeded");
                recorder.violations.push(violation);
            }
        }
    }

    /// Watches a lock on one node, without acquiring it.
    async fn watch_only(&mut self) {
        let node = self.rng.index(self.nodes.len());
        let node = Arc::clone(&self.nodes[node]);
        let key = format!("key-{}", self.random_key());
        let node_timeout = Duration::from_millis(NODE_TIMEOUT);
        let watched = node.watch(key.into(), "".into(), Deadline::within(node_timeout));
        let Ok(Ok(watched)) = timeout(node_timeout, watched).await else {
            return;
        };
        let Some(watch) = watched.watch else { return };
        let max = self.up_to(200);
        if timeout(max, watch.changed()).await.is_ok() {
            let recorder = &mut self.shared.network().recorder;
            recorder.coverage.add(Situation::ChangeReported, 1);
        }
    }

    async fn force_release(&mut self) {
        let key = self.random_key();
        let started = self.clock.now();
        let result = self.manager.force_release(format!("key-{key}")).await;
        if result.is_ok_and(|result| result.is_complete()) {
            let now = self.clock.now();
            let recorder = &mut self.shared.network().recorder;
            recorder.force_released(self.client, key, started, now);
        }
    }

    fn plan_request(&mut self) -> PlannedRequest {
        let holds_until_lost = self.shared.scenario.holds_until_lost;
        let mut keys = vec![self.random_key()];
        if self.rng.one_in(5) {
            keys = (0..self.shared.scenario.keys).collect();
        }
        let ttl = match self.rng.index(3) {
            0 => MAX_TTL,
            _ => self.rng.between(60, MAX_TTL),
        };
        let ttl = if holds_until_lost { MAX_TTL } else { ttl };
        let fenced = !self.rng.one_in(4);
        let mut request = self
            .request(&keys, fenced)
            .ttl(Duration::from_millis(ttl))
            .extend(!self.rng.one_in(3) && !holds_until_lost);
        if holds_until_lost || !self.rng.one_in(3) {
            request = request.wait(self.up_to(600));
        }
        if self.rng.one_in(6) {
            request = request.hold_at_least(self.up_to(ttl));
        }
        if self.rng.one_in(8) {
            request = request.max_hold(Duration::from_millis(ttl) + self.up_to(300));
        }
        PlannedRequest { keys, ttl, request }
    }

    /// Builds a request for `keys`. In a world with permits, it requests any one permit instead.
    fn request(&mut self, keys: &[usize], fenced: bool) -> LockRequest {
        let scenario = &self.shared.scenario;
        let request = if scenario.has_permits() {
            self.manager.lock("key-0").permits(scenario.keys)
        } else {
            let names = keys.iter().map(|key| format!("key-{key}"));
            self.manager.lock_all(names).fenced(fenced)
        };
        if scenario.releases_in_background() && !self.rng.one_in(4) {
            return request.release_in_background();
        }
        request
    }

    /// Runs a guarded function that sleeps for each of `steps`, and extends its lease after the step `extend_after`.
    async fn run(
        &self,
        planned: PlannedRequest,
        steps: Vec<Duration>,
        extend_after: Option<usize>,
    ) -> Result<(), LockError> {
        let PlannedRequest { keys, ttl, request } = planned;
        let function = |lease: Arc<Lease>| GuardedBody {
            locks: self.record(&keys, ttl, &lease),
            lease: Arc::clone(&lease),
            work: Box::pin(async move {
                for (index, step) in steps.into_iter().enumerate() {
                    sleep(step).await;
                    if extend_after == Some(index) {
                        // If this fails, the next poll finds out whether the lock is lost.
                        let _ = lease.extend().await;
                    }
                }
            }),
        };
        request.run(function).await
    }

    /// Acquires and holds a lease without a guarded function, then either releases or drops it.
    async fn hold(&mut self, planned: PlannedRequest, steps: &[Duration]) {
        let PlannedRequest { keys, ttl, request } = planned;
        let Ok(lease) = request.acquire().await else {
            return;
        };
        let lease = Arc::new(lease);
        let locks = self.record(&keys, ttl, &lease);
        for step in steps {
            sleep(*step).await;
            locks.check(&lease);
            if lease.is_lost() {
                break;
            }
        }
        drop(locks);
        let lease = Arc::into_inner(lease).filter(|_| !self.rng.one_in(3));
        if let Some(lease) = lease {
            // Other tests check the result of a release.
            let _ = lease.release().await;
        }
    }

    fn record(&self, keys: &[usize], ttl: u64, lease: &Arc<Lease>) -> RecordedLocks {
        let now = self.clock.now();
        let remaining = lease.remaining();
        let fence = lease.fence().unwrap_or(0);
        let recorder = &mut self.shared.network().recorder;
        let permit = [lease.permit()];
        let scenario = &self.shared.scenario;
        let keys = if scenario.has_permits() {
            &permit
        } else {
            keys
        };
        recorder
            .coverage
            .add(Situation::OtherPermit, (lease.permit() > 0).into());
        if lease.permit() >= scenario.keys {
            recorder
                .violations
                .push(format!("the permit {} does not exist", lease.permit()));
        }
        let ids = recorder.acquired(self.client, keys, ttl, now, fence, lease);
        recorder.record_remaining(&ids, now, remaining);
        RecordedLocks {
            ids,
            clock: self.clock,
            shared: Arc::clone(&self.shared),
        }
    }
}

/// A guard for the locks of one lease. Dropping it tells the recorder that they are no longer in use.
struct RecordedLocks {
    ids: Vec<LockId>,
    clock: Clock,
    shared: Arc<Shared>,
}

impl RecordedLocks {
    /// Reports the lease's remaining time to the recorder, and returns it.
    fn check(&self, lease: &Lease) -> Duration {
        let remaining = lease.remaining();
        let now = self.clock.now();
        let recorder = &mut self.shared.network().recorder;
        recorder.record_remaining(&self.ids, now, remaining);
        remaining
    }
}

impl Drop for RecordedLocks {
    fn drop(&mut self) {
        let now = self.clock.now();
        self.shared.network().recorder.ended(&self.ids, now);
    }
}

/// A guarded function's body that reports a violation if it is polled after its lease has ended.
struct GuardedBody {
    locks: RecordedLocks,
    lease: Arc<Lease>,
    work: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl Future for GuardedBody {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.locks.check(&self.lease).is_zero() {
            let now = self.locks.clock.now();
            let violation = format!("a function is polled at {now}, after the end of its lease");
            self.locks
                .shared
                .network()
                .recorder
                .violations
                .push(violation);
        }
        self.work.as_mut().poll(context)
    }
}

//! Generates calls, and records how they ended.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lock_benches::figures::{number, percentile};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::replica::Replica;
use super::scenario::Scenario;

const SEED: u64 = 1;
/// A call that outlasts its `wait` and its body by this time is cancelled, and counts as failed.
const MAX_OVERRUN: Duration = Duration::from_secs(5);

pub(super) type Period = Range<Instant>;

#[derive(Clone, Copy)]
struct Call {
    arrived: Instant,
    latency: Duration,
    is_success: bool,
}

/// Open-loop load: calls arrive on random replicas as a Poisson process, whether or not earlier ones have finished.
pub(super) struct Traffic<'a> {
    scenario: &'a Scenario,
    replicas: &'a [Replica],
    random: fastrand::Rng,
    running: JoinSet<()>,
    ended: Arc<Mutex<Vec<Call>>>,
}

impl<'a> Traffic<'a> {
    pub(super) fn new(scenario: &'a Scenario, replicas: &'a [Replica]) -> Self {
        Self {
            scenario,
            replicas,
            random: fastrand::Rng::with_seed(SEED),
            running: JoinSet::new(),
            ended: Arc::default(),
        }
    }

    /// Starts calls for this time, without waiting for their results.
    pub(super) async fn offer(&mut self, per_second: f64, time: Duration) -> Period {
        let start = Instant::now();
        let mut offset = self.gap(per_second);
        while offset < time {
            sleep_until(start + offset).await;
            self.start_call();
            offset += self.gap(per_second);
        }
        sleep_until(start + time).await;
        start..start + time
    }

    fn gap(&mut self, per_second: f64) -> Duration {
        // The rate is zero if it derives from a measured capacity, and no call has succeeded.
        Duration::from_secs_f64((1.0 - self.random.f64()).ln().abs() / per_second.max(1.0))
    }

    fn start_call(&mut self) {
        let replica = &self.replicas[self.random.usize(..self.replicas.len())];
        let arrived = Instant::now();
        let call = replica.call(self.scenario, self.random.u64(..));
        let call = timeout(self.scenario.wait + self.scenario.body + MAX_OVERRUN, call);
        let ended = Arc::clone(&self.ended);
        self.running.spawn(async move {
            let is_success = call.await.unwrap_or(false);
            let call = Call {
                arrived,
                latency: arrived.elapsed(),
                is_success,
            };
            ended.lock().expect("a call panicked").push(call);
        });
        while let Some(result) = self.running.try_join_next() {
            result.expect("a call panicked");
        }
    }

    /// Returns the calls that have ended so far.
    pub(super) fn ended(&self) -> Calls {
        Calls(self.ended.lock().expect("a call panicked").clone())
    }

    /// Waits for the running calls, and returns all calls.
    pub(super) async fn finish(mut self) -> Calls {
        while let Some(result) = self.running.join_next().await {
            result.expect("a call panicked");
        }
        self.ended()
    }
}

pub(super) struct Calls(Vec<Call>);

impl Calls {
    fn arrivals(&self, period: &Period) -> impl Iterator<Item = &Call> {
        self.0.iter().filter(|call| period.contains(&call.arrived))
    }

    /// Successes per second. They are counted when they end, so that a backlog does not inflate the figure.
    pub(super) fn throughput(&self, period: &Period) -> f64 {
        let successes = self.0.iter().filter(|call| call.is_success);
        let successes = successes.filter(|call| period.contains(&(call.arrived + call.latency)));
        number(successes.count()) / (period.end - period.start).as_secs_f64()
    }

    /// The share of this period's arrivals that succeeded.
    pub(super) fn success_share(&self, period: &Period) -> f64 {
        let successes = self.arrivals(period).filter(|call| call.is_success);
        number(successes.count()) / number(self.arrivals(period).count())
    }

    /// A percentile of the duration of this period's arrivals, including those that failed.
    pub(super) fn latency(&self, period: &Period, percent: usize) -> f64 {
        let times: Vec<_> = self.arrivals(period).map(|call| call.latency).collect();
        percentile(&times, percent)
    }

    /// The duration of the longest failed call in seconds, or NaN if none failed.
    pub(super) fn longest_failure(&self) -> f64 {
        let failures = self.0.iter().filter(|call| !call.is_success);
        let longest = failures.map(|call| call.latency).max();
        longest.map_or(f64::NAN, |latency| latency.as_secs_f64())
    }
}

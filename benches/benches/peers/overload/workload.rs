//! The timeline of every scenario: normal load, an incident, and normal load again.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use lock_benches::limiter::Limiter;

use super::neighbour;
use super::scenario::{CAPACITY, Incident, JOB_PERIOD, Kind, Scenario};
use super::service::Service;
use super::traffic::Traffic;

const BEFORE: Duration = Duration::from_secs(3);
/// The time allowed for recovery. After a surge, and for latency, the `wait` and the body are added.
const RECOVERY: Duration = Duration::from_secs(3);
/// How long the run continues after the recovery. Together they last a TTL, so a lock that is not renewed expires.
const AFTER: Duration = Duration::from_secs(5);
/// The loads that find the capacity of other kinds of calls, as shares of the capacity for plain calls.
const RAMP: [f64; 7] = [0.2, 0.3, 0.45, 0.6, 0.8, 1.0, 1.3];
const RAMP_STEP: Duration = Duration::from_secs(2);

pub(super) struct Outcome {
    pub(super) scenario: Scenario,
    /// Calls per second: the servers' limit for plain calls, and the best rate during the ramp for the others.
    pub(super) capacity: f64,
    /// The throughput in each step of a surge, as a share of the capacity.
    pub(super) surge_shares: Vec<f64>,
    /// The share of the incident's calls that succeeded.
    pub(super) incident_share: f64,
    /// The share of calls that succeeded after the time allowed for recovery.
    pub(super) recovered_share: f64,
    pub(super) longest_failure: f64,
    /// Before the incident. For other calls than plain ones, this is the first step of the ramp.
    pub(super) median_before: f64,
    pub(super) median_during: f64,
    pub(super) p99_during: f64,
    pub(super) median_after: f64,
    pub(super) p99_after: f64,
    pub(super) lost_locks: f64,
    pub(super) unconfirmed_results: f64,
    /// The job's runs during the incident, and the number of its periods in that time.
    pub(super) job_runs: f64,
    pub(super) job_periods: f64,
    pub(super) terms: f64,
}

pub(super) async fn measure(service: &Service, scenario: &Scenario) -> Outcome {
    let counts = &service.counts;
    let mut traffic = Traffic::new(scenario, &service.replicas);
    let (before, capacity) = if scenario.kind == Kind::Plain {
        (
            traffic.offer(scenario.load * CAPACITY, BEFORE).await,
            CAPACITY,
        )
    } else {
        let mut steps = Vec::new();
        for load in RAMP {
            steps.push(traffic.offer(load * CAPACITY, RAMP_STEP).await);
        }
        let calls = traffic.ended();
        let rates = steps.iter().map(|step| calls.throughput(step));
        (steps[0].clone(), rates.fold(0.0, f64::max))
    };
    let normal = scenario.load * capacity;

    let (runs_before, mut surge) = (counts.job_runs.load(Relaxed), Vec::new());
    let started = tokio::time::Instant::now();
    match scenario.incident {
        Incident::Pause(time) => {
            for limiter in &service.limiters {
                limiter.pause(time);
            }
            traffic.offer(normal, time).await;
        }
        Incident::Reset => service.limiters.iter().for_each(Limiter::reset),
        Incident::Surge(steps) => {
            for &(load, time) in steps {
                let step = traffic.offer(load * capacity, time).await;
                // Calls that end earlier acquired their locks before this step.
                surge.push(step.start + scenario.body..step.end + scenario.body);
            }
        }
        Incident::Neighbour(time) => {
            neighbour::during(&service.fleet, traffic.offer(normal, time)).await;
        }
    }
    let job_runs = counts.job_runs.load(Relaxed) - runs_before;
    let job_periods = started.elapsed().div_duration_f64(JOB_PERIOD).round();

    let settling = scenario.wait + scenario.body + RECOVERY;
    let after = traffic.offer(normal, settling + AFTER).await;
    let calls = traffic.finish().await;
    let incident = started..after.start;
    let settled = after.start + settling..after.end;
    let recovered = if scenario.is_surge() {
        settled.clone()
    } else {
        after.start + RECOVERY..after.end
    };
    let surge_shares = surge.iter().map(|step| calls.throughput(step) / capacity);
    let outcome = Outcome {
        scenario: *scenario,
        capacity,
        surge_shares: surge_shares.collect(),
        incident_share: calls.success_share(&incident),
        recovered_share: calls.success_share(&recovered),
        longest_failure: calls.longest_failure(),
        median_before: calls.latency(&before, 50),
        median_during: calls.latency(&incident, 50),
        p99_during: calls.latency(&incident, 99),
        median_after: calls.latency(&settled, 50),
        p99_after: calls.latency(&settled, 99),
        lost_locks: counts.lost_locks.load(Relaxed).into(),
        unconfirmed_results: service.unconfirmed_results(),
        job_runs: job_runs.into(),
        job_periods,
        terms: counts.terms.load(Relaxed).into(),
    };
    service.shut_down().await;
    outcome
}

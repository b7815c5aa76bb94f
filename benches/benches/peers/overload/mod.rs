//! Rows 25 to 27: whether the service recovers after its servers pause, or get more calls than they can handle.
//!
//! Each server is behind a proxy that passes 500 requests per second, so the capacity is 250 plain calls per second.
//! Calls arrive at random on the service replicas, and each replica also holds one lock throughout, like a running job.
//!
//! Both libraries keep their default response timeout: 250 ms for this one, and 500 ms for `rslock`.

mod replica;
mod scenario;
mod service;
mod summary;
mod traffic;
mod workload;

use std::time::Duration;

use lock_benches::clients::Contender;
use lock_benches::report::Report;
use lock_benches::results::Results;

use crate::degraded::side_by_side;
use scenario::{Incident, Kind, Scenario};
use service::Service;
use workload::Outcome;

type Named = (&'static str, Scenario);

/// Longer than the TTL, so that a held lock needs a renewal during the peak.
const PEAK: (f64, Duration) = (3.0, Duration::from_secs(10));

/// With more, two cores are saturated, and the results show a shortage of CPU time instead of overloaded servers.
const CONCURRENT_VARIANTS: usize = 2;

const SHORT_PAUSE: Scenario = Scenario::new(Incident::Pause(Duration::from_millis(500)), 0.6);
const LONG_PAUSE: Scenario = Scenario::new(Incident::Pause(Duration::from_secs(2)), 0.8);
const STEPS: Scenario = Scenario::new(Incident::Surge(&[(1.3, Duration::from_secs(6)), PEAK]), 0.6);
const JUMP: Scenario = Scenario::new(Incident::Surge(&[PEAK]), 0.6);
const RESET: Scenario = Scenario::new(Incident::Reset, 0.8);

pub(crate) async fn pause(report: &mut Report) {
    let scenarios = [
        ("25. pause of 0.5 s at 60% load", SHORT_PAUSE),
        ("25. pause of 2 s at 80% load", LONG_PAUSE),
    ];
    compare(report, &scenarios).await;
}

pub(crate) async fn surge(report: &mut Report) {
    let scenarios = [
        ("26. surge to 1.3 and then 3 times the capacity", STEPS),
        ("26. sudden surge to 3 times the capacity", JUMP),
    ];
    compare(report, &scenarios).await;
}

/// The libraries take turns, so that the retries of one do not take CPU time from the other.
async fn compare(report: &mut Report, scenarios: &[Named]) {
    let run = async |contender: Contender| {
        let named = |(_, scenario): &Named| {
            (
                contender.name(),
                Scenario {
                    contender,
                    ..*scenario
                },
            )
        };
        together(&scenarios.iter().map(named).collect::<Vec<_>>()).await
    };
    let (ours, theirs) = (run(Contender::Ours).await, run(Contender::Rslock).await);
    for ((title, _), pair) in scenarios.iter().zip(ours.into_iter().zip(theirs)) {
        let results = <[_; 2]>::from(pair);
        summary::print(title, &results);
        summary::check(report, title, &results);
    }
}

pub(crate) async fn variants(report: &mut Report) {
    let long_wait = Duration::from_secs(5);
    let scenarios = [
        (
            "pause, no wait",
            LONG_PAUSE.with(|it| it.wait = Duration::ZERO),
        ),
        ("pause, 5 s wait", LONG_PAUSE.with(|it| it.wait = long_wait)),
        ("pause, one server", LONG_PAUSE.with(|it| it.servers = 1)),
        ("pause, five servers", LONG_PAUSE.with(|it| it.servers = 5)),
        ("pause, 50 replicas", LONG_PAUSE.with(|it| it.replicas = 50)),
        ("reset", RESET),
        ("reset, TLS", RESET.with(|it| it.has_tls = true)),
        ("surge, 5 s wait", JUMP.with(|it| it.wait = long_wait)),
        ("surge, no wait", JUMP.with(|it| it.wait = Duration::ZERO)),
        ("surge, five servers", JUMP.with(|it| it.servers = 5)),
        ("surge, one server", JUMP.with(|it| it.servers = 1)),
        ("surge, 50 replicas", JUMP.with(|it| it.replicas = 50)),
        (
            "surge, job and leader",
            JUMP.with(|it| it.has_job_and_leader = true),
        ),
        (
            "surge, 20 hot keys",
            JUMP.with(|it| it.kind = Kind::HotKeys),
        ),
        (
            "surge, semaphores",
            JUMP.with(|it| it.kind = Kind::Semaphores),
        ),
        (
            "surge, three keys",
            JUMP.with(|it| it.kind = Kind::SeveralKeys),
        ),
        ("surge, `fenced`", JUMP.with(|it| it.kind = Kind::Fenced)),
        (
            "surge, `remember`",
            JUMP.with(|it| it.kind = Kind::Remember),
        ),
    ];
    let mut results = Vec::new();
    for batch in scenarios.chunks(CONCURRENT_VARIANTS) {
        results.extend(together(batch).await);
    }
    summary::print(
        "27. variants of the 2 s pause and the sudden surge",
        &results,
    );
    for result in &results {
        let title = format!("27. {}", result.name);
        summary::check(report, &title, std::slice::from_ref(result));
    }
}

/// Runs the scenarios at the same time, each on its own servers.
async fn together(scenarios: &[Named]) -> Vec<Results<Outcome>> {
    side_by_side(scenarios, Service::start, workload::measure).await
}

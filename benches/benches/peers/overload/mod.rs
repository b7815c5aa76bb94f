//! Rows 25 to 28: servers that pause, get more calls than they can handle, or are shared with another application.
//!
//! Except for the shared one, each server is behind a proxy that passes 1,000 commands per second. A script counts as
//! three, so the capacity is 250 plain calls per second. Before Redis 7, an acquire is a script too, so these rows need
//! Redis 7 or later.
//!
//! Calls arrive at random on the service replicas, and each replica also holds one lock throughout, like a running job.
//!
//! Both libraries keep their default response timeout: 250 ms for this one, and 500 ms for `rslock`. On the shared
//! server, this one also runs with 500 ms.

mod neighbour;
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
use scenario::{CAPACITY, Incident, Kind, Scenario};
use service::Service;
use summary::Goals;
use workload::Outcome;

type Named = (&'static str, Scenario);

/// Longer than the TTL, so that a held lock needs a renewal during the peak.
const PEAK: (f64, Duration) = (3.0, Duration::from_secs(10));
/// Long bodies delay the backlog of releases, which must then last for a TTL to show whether held locks expire.
const LONG_PEAK: (f64, Duration) = (3.0, Duration::from_secs(20));

/// With more, two cores are saturated, and the results show a shortage of CPU time instead of overloaded servers.
const CONCURRENT_VARIANTS: usize = 2;

const SHORT_PAUSE: Scenario = Scenario::new(Incident::Pause(Duration::from_millis(500)), 0.6);
const LONG_PAUSE: Scenario = Scenario::new(Incident::Pause(Duration::from_secs(2)), 0.8);
const STEPS: Scenario = Scenario::new(Incident::Surge(&[(1.3, Duration::from_secs(6)), PEAK]), 0.6);
const JUMP: Scenario = Scenario::new(Incident::Surge(&[PEAK]), 0.6);
const LONG_CALLS: Scenario = Scenario {
    body: Duration::from_secs(2),
    ..Scenario::new(Incident::Surge(&[LONG_PEAK]), 0.6)
};
const SHARED: Scenario = Scenario {
    servers: 1,
    replicas: 2,
    wait: Duration::ZERO,
    ..Scenario::new(
        Incident::Neighbour(Duration::from_secs(15)),
        60.0 / CAPACITY,
    )
};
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
        ("26. surge to 3 times the capacity, 20 ms body", JUMP),
        ("26. surge to 3 times the capacity, 2 s body", LONG_CALLS),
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
        Goals::new(report, title, &results).check_all();
    }
}

pub(crate) async fn variants(report: &mut Report) {
    let long_wait = Duration::from_secs(5);
    // Variants of similar duration are adjacent, because a batch takes as long as its slowest one.
    let scenarios = [
        (
            "pause, no wait",
            LONG_PAUSE.with(|it| it.wait = Duration::ZERO),
        ),
        ("pause, 5 s wait", LONG_PAUSE.with(|it| it.wait = long_wait)),
        ("pause, one server", LONG_PAUSE.with(|it| it.servers = 1)),
        ("pause, five servers", LONG_PAUSE.with(|it| it.servers = 5)),
        ("pause, 50 replicas", LONG_PAUSE.with(|it| it.replicas = 50)),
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
        ("surge, 1.3 and then 3 times", STEPS),
        ("reset", RESET),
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
        Goals::new(report, &title, std::slice::from_ref(result)).check_recovery();
    }
}

/// The load is light, so the libraries run at the same time.
pub(crate) async fn shared_server(report: &mut Report) {
    let title = "28. a shared server with 160 ms of queued work";
    let rslock_timeout = Some(Duration::from_millis(500));
    let scenarios = [
        (Contender::Ours.name(), SHARED),
        (
            "`node_timeout` of 500 ms",
            SHARED.with(|it| it.node_timeout = rslock_timeout),
        ),
        (
            Contender::Rslock.name(),
            SHARED.with(|it| it.contender = Contender::Rslock),
        ),
    ];
    let results = together(&scenarios).await;
    summary::print_shared_server(title, &results);
    Goals::new(report, title, &results).check_all();
}

/// Runs the scenarios at the same time, each on its own servers.
async fn together(scenarios: &[Named]) -> Vec<Results<Outcome>> {
    side_by_side(scenarios, Service::start, workload::measure).await
}

//! Row 15: a call without `wait` for a lock that another client holds.

use std::time::{Duration, Instant};

use lock_benches::clients::{Contender, with_timeout};
use lock_benches::figures::{percentile, time};
use lock_benches::report::Report;
use lock_benches::results::in_turns;

use crate::setup::{NODES, Setup};

const CONTENDERS: [(Contender, usize); 3] = [
    (Contender::Ours, 11),
    (Contender::RawMajority, 11),
    (Contender::Rslock, 11),
];

pub(crate) async fn run(report: &mut Report) {
    measure(
        "15. busy lock: median call",
        Setup::start(NODES).await,
        200,
        report,
    )
    .await;
    measure(
        "15. busy lock, 1 ms away: median call",
        Setup::far_away(NODES, Duration::from_millis(1)).await,
        20,
        report,
    )
    .await;
}

async fn measure(title: &str, mut setup: Setup, calls: usize, report: &mut Report) {
    let results = in_turns(&CONTENDERS, async |contender, _| {
        let client = setup.client(contender).await;
        for server in setup.fleet.servers() {
            server.command::<()>(&["SET", "busy", "another client", "PX", "600000"]);
        }
        let median = tokio::spawn(async move {
            let mut times = Vec::new();
            for _ in 0..calls {
                let started = Instant::now();
                if let Ok(None) = with_timeout(client.try_acquire("busy".to_owned())).await {
                    times.push(started.elapsed());
                }
            }
            percentile(&times, 50)
        });
        median.await.expect("no call panics")
    })
    .await;
    // The crate `redis` needs a second round trip to release.
    report
        .compare(title, time, &results, |result| {
            result.median(|median| *median)
        })
        .at_most_times(0.75, Contender::RawMajority);
}

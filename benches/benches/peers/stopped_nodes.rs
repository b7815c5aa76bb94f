//! Rows 10 and 11: some nodes are stopped with `SIGSTOP`. Their connections stay open, but they do not answer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use lock_benches::clients::{Client, Contender, acquire, with_timeout};
use lock_benches::cycles::{Cycles, Load, cycles};
use lock_benches::figures::{count, time};
use lock_benches::report::Report;
use lock_benches::results::{Failures, Results, print_table};

use crate::setup::{NODES, Setup};

/// Some contenders need seconds for each call, so they have fewer rounds.
const CONTENDERS: [(Contender, usize); 5] = [
    (Contender::Ours, 7),
    (Contender::RawMajority, 7),
    (Contender::Rslock, 2),
    (Contender::Redlock, 1),
    (Contender::DistributedLockRedis, 1),
];

/// The timeout that this library gets in all rows. It is rslock's default.
const NODE_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) async fn minority(report: &mut Report) {
    let load = Load {
        tasks: 1,
        time: Duration::from_millis(250),
    };
    let mut results = Vec::new();
    for (contender, rounds) in CONTENDERS {
        // Some contenders do not recover, so each one has its own servers.
        let mut setup = Setup::start(NODES).await;
        let client = setup.client(contender).await;
        let mut result = Results {
            name: contender.name(),
            rounds: Vec::new(),
        };
        for _ in 0..rounds {
            let healthy = cycles(&client, &setup.fleet, "healthy", load).await;
            setup.fleet.servers()[0].pause();
            let one_stopped = cycles(&client, &setup.fleet, "one-stopped", load).await;
            setup.fleet.servers()[1].pause();
            let two_stopped = cycles(&client, &setup.fleet, "two-stopped", load).await;
            resume(&setup, &client, 2).await;
            result.rounds.push([healthy, one_stopped, two_stopped]);
        }
        results.push(result);
    }
    let acquire = |result: &Results<[Cycles; 3]>, stopped: usize, percent| {
        result.median(|rounds| rounds[stopped].acquire(percent))
    };
    print_table(
        "10. acquire with stopped nodes",
        &results,
        &[
            ("p50: none", &|result| time(acquire(result, 0, 50))),
            ("one", &|result| time(acquire(result, 1, 50))),
            ("two", &|result| time(acquire(result, 2, 50))),
            ("p99: none", &|result| time(acquire(result, 0, 99))),
            ("one", &|result| time(acquire(result, 1, 99))),
            ("two", &|result| time(acquire(result, 2, 99))),
            ("failures", &|result| {
                result.failures(|rounds| {
                    let failed = rounds.iter().find(|cycles| cycles.failures.count > 0);
                    &failed.unwrap_or(&rounds[0]).failures
                })
            }),
        ],
    );
    for (stopped, name) in [
        (1, "10. one node stopped: acquire p99 ÷ healthy"),
        (2, "10. two nodes stopped: acquire p99 ÷ healthy"),
    ] {
        report
            .compare(name, count, &results, |result| {
                acquire(result, stopped, 99) / acquire(result, 0, 99)
            })
            .at_most(1.5);
    }
}

async fn resume(setup: &Setup, client: &Arc<dyn Client>, stopped: usize) {
    for server in &setup.fleet.servers()[..stopped] {
        server.resume();
    }
    setup.clean_up(client).await;
    // Late answers must not disturb the next round.
    tokio::time::sleep(Duration::from_millis(100)).await;
}

/// A call that cannot succeed.
struct Call {
    /// Seconds until the error.
    elapsed: f64,
    failures: Failures,
}

pub(crate) async fn majority(report: &mut Report) {
    let mut results = Vec::new();
    for (contender, rounds) in CONTENDERS {
        let mut setup = Setup::start(NODES).await;
        let client = setup.client(contender).await;
        let mut result = Results {
            name: contender.name(),
            rounds: Vec::new(),
        };
        for round in 0..rounds {
            // This makes sure that all connections work.
            if let Ok(held) = acquire(&*client, format!("healthy:{round}")).await {
                drop(held.release().await);
            }
            for server in &setup.fleet.servers()[..3] {
                server.pause();
            }
            result
                .rounds
                .push(fail(&client, format!("stopped:{round}")).await);
            resume(&setup, &client, 3).await;
        }
        results.push(result);
    }
    let elapsed = |result: &Results<Call>| result.median(|call| call.elapsed);
    print_table(
        "11. three of five nodes are stopped",
        &results,
        &[
            ("time until the error", &|result| time(elapsed(result))),
            ("longest", &|result| time(result.max(|call| call.elapsed))),
            ("error", &|result| result.failures(|call| &call.failures)),
        ],
    );
    report
        .compare(
            "11. three nodes stopped: time until the error",
            time,
            &results,
            elapsed,
        )
        .at_most((NODE_TIMEOUT + Duration::from_millis(50)).as_secs_f64());
}

async fn fail(client: &Arc<dyn Client>, key: String) -> Call {
    let mut failures = Failures::default();
    let started = Instant::now();
    let reply = with_timeout(client.try_acquire(key)).await;
    let elapsed = started.elapsed();
    match reply {
        Ok(Some(_)) => panic!("a lock was granted without a majority"),
        Ok(None) => failures.add("not granted".to_owned()),
        Err(error) => failures.add(error),
    }
    Call {
        elapsed: elapsed.as_secs_f64(),
        failures,
    }
}

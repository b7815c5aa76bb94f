//! Row 17: a flash sale on up to 500 service replicas. Row 18: the capacity of one key.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use lock_benches::clients::{Client, Contender};
use lock_benches::figures::{count, integer, number, percentile, rate, time};
use lock_benches::report::Report;
use lock_benches::results::{Results, in_turns, print_table};
use lock_benches::sale::replica;
use lock_benches::sale::workload::{Replica, Sale, Sales, commands};
use lock_benches::servers;
use lock_tests::{Fleet, RedisServer};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The default limit of rslock's random pause between attempts.
const RSLOCK_PAUSE: Duration = Duration::from_millis(200);

/// The lowest share of the ceiling, and the most commands per successful call.
type Goal = Option<(f64, f64)>;

pub(crate) async fn run(report: &mut Report) {
    for body in [5, 50] {
        let ceiling = ceiling(Sale::new(1, 500, body)).await;
        for (nodes, goal) in [(1, (0.85, 140.0)), (5, (0.7, 200.0))] {
            for replicas in [1, 50, 500] {
                let goal = (replicas == 500 && body == 5).then_some(goal);
                compare(nodes, Sale::new(replicas, 500, body), ceiling, goal, report).await;
            }
        }
    }
    let sale = Sale {
        has_two_keys: true,
        ..Sale::new(200, 200, 5)
    };
    compare(1, sale, ceiling(sale).await, Some((0.8, 200.0)), report).await;
    let sale = Sale {
        permits: 5,
        ..Sale::new(1, 200, 50)
    };
    let ceiling = ceiling(sale).await;
    for (nodes, share) in [(1, 0.9), (5, 0.75)] {
        for replicas in [1, 2, 50] {
            compare(
                nodes,
                Sale { replicas, ..sale },
                ceiling,
                Some((share, 1000.0)),
                report,
            )
            .await;
        }
    }
}

async fn compare(nodes: usize, sale: Sale, ceiling: f64, goal: Goal, report: &mut Report) {
    let (kind, libraries) = match sale.permits {
        _ if sale.has_two_keys => ("two keys", 1),
        1 => ("one key", 2),
        _ => ("five permits", 1),
    };
    let title = format!(
        "17. {kind}, {:?}, replicas: {}, servers: {nodes}",
        sale.body, sale.replicas
    );
    let rounds = if goal.is_some() && sale.permits == 1 {
        3
    } else {
        1
    };
    let contenders = [(Contender::Ours, rounds), (Contender::Rslock, rounds)];
    let results = in_turns(&contenders[..libraries], async |contender, _| {
        measure(contender, nodes, sale).await
    })
    .await;
    let share = |result: &Results<Sales>| result.median(Sales::throughput) / ceiling;
    let commands = |result: &Results<Sales>| result.median(Sales::commands);
    print_table(
        &title,
        &results,
        &[
            ("calls/s", &|result| rate(result.median(Sales::throughput))),
            ("share of the ceiling", &|result| count(share(result))),
            ("commands per call", &|result| count(commands(result))),
            ("p99", &|result| {
                time(result.median(|sales| percentile(&sales.latencies, 99)))
            }),
            ("errors", &|result| {
                integer(result.sum(|sales| sales.errors.into()))
            }),
        ],
    );
    if let Some((min_share, max_commands)) = goal {
        report
            .compare(&format!("{title}: share"), count, &results, share)
            .at_least(min_share);
        report
            .compare(&format!("{title}: commands"), count, &results, commands)
            .at_most(max_commands);
    }
}

async fn measure(contender: Contender, nodes: usize, sale: Sale) -> Sales {
    let fleet = servers::start(nodes).await;
    let replicas = if contender == Contender::Ours {
        replica::connect(&fleet, sale).await
    } else {
        let urls = fleet.urls();
        let clients = join_all((0..sale.replicas).map(|_| contender.connect(&urls))).await;
        clients
            .into_iter()
            .map(|client| polling(client, sale.wait))
            .collect()
    };
    let sales = sale.run(&fleet, &replicas).await;
    assert!(sales.max_bodies <= sale.permits, "too many holders");
    sales
}

/// rslock limits its attempts, not its time, and a timeout around it could leak the lock. So this loop enforces `wait`.
fn polling(client: Arc<dyn Client>, wait: Duration) -> Replica {
    Arc::new(move |_, body| {
        let (client, started) = (Arc::clone(&client), Instant::now());
        Box::pin(async move {
            while started.elapsed() < wait {
                if let Some(held) = client.try_acquire("product".to_owned()).await? {
                    body.await;
                    return held.release().await.map(|()| true);
                }
                sleep(RSLOCK_PAUSE.mul_f64(fastrand::f64())).await;
            }
            Ok(false)
        })
    })
}

/// The throughput of the same callers on a `tokio::sync::Semaphore`.
async fn ceiling(sale: Sale) -> f64 {
    let semaphore = Arc::new(Semaphore::new(sale.permits.into()));
    let replica: Replica = Arc::new(move |_, body| {
        let permit = timeout(sale.wait, Arc::clone(&semaphore).acquire_owned());
        Box::pin(async move {
            let Ok(_permit) = permit.await else {
                return Ok(false);
            };
            body.await;
            Ok(true)
        })
    });
    let sales = Sale {
        replicas: 1,
        ..sale
    }
    .run(&Fleet::start(0), &[replica])
    .await;
    println!("17. ceiling: {}\n", rate(sales.throughput()));
    sales.throughput()
}

pub(crate) async fn capacity() {
    let rush = Sale {
        wait: Duration::from_millis(200),
        ..Sale::new(10, 16_000, 5)
    };
    let sales = measure(Contender::Ours, 5, rush).await;
    println!(
        "18. 16,000 callers on ten replicas: {} busy, {} served, {} commands, {} errors",
        rate(f64::from(sales.busy) / sales.elapsed.as_secs_f64()),
        rate(sales.throughput()),
        rate(sales.commands() * sales.throughput()),
        sales.errors,
    );
    let minute = Sale {
        time: Duration::from_mins(1),
        ..Sale::new(200, 200, 5)
    };
    let mut served = measure(Contender::Ours, 5, minute).await.served;
    served.sort_unstable();
    println!(
        "18. calls of each of 200 replicas in a minute: {} to {}",
        served[0], served[199]
    );
    idle_costs().await;
}

async fn idle_costs() {
    const REPLICAS: u32 = 100;
    const SECONDS: u32 = 10;
    let fleet = servers::start(5).await;
    let replicas = join_all((0..REPLICAS).map(|_| fleet.patient_manager())).await;
    let print = async |state: &str| {
        sleep(Duration::from_secs(2)).await;
        let before = commands(&fleet);
        sleep(Duration::from_secs(SECONDS.into())).await;
        let commands = f64::from(commands(&fleet) - before) / f64::from(REPLICAS * SECONDS);
        let connections: usize = fleet.servers().iter().map(RedisServer::clients).sum();
        let connections = number(connections) / f64::from(REPLICAS);
        println!(
            "18. {state}, on five servers: {connections:.0} connections, {commands:.1} commands/s"
        );
    };
    print("an idle replica").await;
    let mut terms = JoinSet::new();
    for locks in replicas {
        terms.spawn(locks.lead("leader").run(|_| std::future::pending::<()>()));
    }
    print("a leader's standby").await;
}

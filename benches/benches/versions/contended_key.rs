//! Compares a contended key on 2 to 500 service replicas, each with one caller.

use std::time::Duration;

use lock_tests::Fleet;

use crate::workload::{Sale, Sales};
use crate::{new, old};

pub(crate) async fn measure() {
    println!(
        "\n| calls/s, median time between bodies, p99 | the commit | this version |\n|---|---|---|"
    );
    let small_fleets = [(2, 5), (8, 5), (8, 20), (20, 20), (32, 5), (32, 20)];
    let small_sales = small_fleets.map(|(replicas, body)| Sale {
        // Short enough that even two replicas contend.
        pause: Duration::from_millis(10),
        warm_up: Duration::from_millis(500),
        time: Duration::from_secs(2),
        ..Sale::new(replicas, replicas, body)
    });

    for servers in [1, 5] {
        for sale in small_sales.into_iter().chain([Sale::new(500, 500, 5)]) {
            let mut runs = [Vec::new(), Vec::new()];
            for side in [0, 1, 1, 0] {
                let fleet = Fleet::start(servers);
                let replicas = match side {
                    0 => old::replica::connect(&fleet, sale).await,
                    _ => new::replica::connect(&fleet, sale).await,
                };
                runs[side].push(sale.run(&fleet, &replicas).await);
            }
            let [old, new] = runs.map(|runs| describe(&runs));
            let (replicas, body) = (sale.replicas, sale.body.as_millis());
            println!("| {servers} servers, {replicas} replicas, {body} ms | {old} | {new} |");
        }
    }
}

fn describe(runs: &[Sales]) -> String {
    let percentile = |times: fn(&Sales) -> &Vec<Duration>, percent: usize| {
        let mut all: Vec<_> = runs.iter().flat_map(times).copied().collect();
        all.sort_unstable();
        all.get(all.len() * percent / 100)
            .copied()
            .unwrap_or_default()
    };
    format!(
        "{:.0}, {:.2?}, {} ms",
        runs[0].throughput().midpoint(runs[1].throughput()),
        percentile(|sales| &sales.gaps, 50),
        percentile(|sales| &sales.latencies, 99).as_millis(),
    )
}

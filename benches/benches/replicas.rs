//! The cost of waiting for replicas. `docs/design/benchmarks.md` shows the results.
//!
//! Run it with `cargo bench --package lock-benches --bench replicas`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use lock_benches::clients::{Client, Ours, TTL};
use lock_benches::cycles::{Cycles, Load, cycles};
use lock_benches::figures::{rate, time};
use lock_benches::machine::{machine, redis_version};
use lock_benches::results::{in_turns, print_table};
use lock_runtime::NodeSpec;
use lock_tests::{Fleet, RedisServer};

const NAMES: [&str; 3] = ["no replica", "replicas=1", "replicas=2"];

#[tokio::main]
async fn main() {
    let options = || RedisServer::options().argument("--repl-diskless-sync-delay", "0");
    let fleet = Fleet::of([options()]);
    let primary = &fleet.servers()[0];
    let replicas = RedisServer::start_all([(); 2].map(|()| options().replica_of(primary)));
    for replica in &replicas {
        replica.follows(primary).await;
    }
    println!(
        "{}; Redis {} without persistence, one primary and two replicas on this machine\n",
        machine(),
        redis_version(primary)
    );
    let mut clients: BTreeMap<&str, Arc<dyn Client>> = BTreeMap::new();
    for (replicas, name) in NAMES.into_iter().enumerate() {
        let node = NodeSpec::from(primary.url()).replicas(replicas);
        let client = Ours::with(&[], TTL, |builder| {
            builder.node(node).node_timeout(Duration::from_secs(5))
        });
        clients.insert(name, Arc::new(client.await));
    }
    for tasks in [1, 64] {
        let load = Load {
            tasks,
            time: Duration::from_millis(500),
        };
        let results = in_turns(&NAMES.map(|name| (name, 9)), async |name, _| {
            cycles(&clients[name], &fleet, name, load).await
        })
        .await;
        print_table(
            &format!("tasks: {tasks}"),
            &results,
            &[
                ("median cycle", &|result| {
                    time(result.median(|cycles| cycles.cycle(50)))
                }),
                ("cycles/s", &|result| rate(result.median(Cycles::rate))),
                ("failures", &|result| {
                    result.failures(|cycles| &cycles.failures)
                }),
            ],
        );
    }
}

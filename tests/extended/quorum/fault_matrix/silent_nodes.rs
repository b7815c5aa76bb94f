//! A node that is known to be silent costs no requests and no time.
//!
//! The tests count requests, because times are not reliable on a busy machine. `scripts/bench --rows 10` measures
//! times.

use lock_runtime::LockManager;
use lock_tests::version::{acquire_command, is_before_7};
use lock_tests::{DEADLINE, Fleet, Mode, RedisServer, eventually, eventually_async};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const TTL: Duration = Duration::from_mins(1);

/// An acquire that waits for a silent node takes this long. This is much longer than any delay of a busy machine.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

const LOCKS: u64 = 320;

fn calls(server: &RedisServer, command: &str) -> u64 {
    server.command_stats().get(command).copied().unwrap_or(0)
}

/// Acquires and releases [`LOCKS`] locks, and checks that no acquire waits for a silent node.
async fn acquire_and_release(locks: &LockManager, tasks: u64) {
    let mut running = JoinSet::new();
    for task in 0..tasks {
        let locks = locks.clone();
        running.spawn(async move {
            for lock in 0..LOCKS / tasks {
                let request = locks.lock(format!("k:{task}:{lock}")).ttl(TTL);
                let started = Instant::now();
                let lease = request.acquire().await.expect("acquire failed");
                let took = started.elapsed();
                assert!(took < NODE_TIMEOUT / 2, "acquire took {took:?}");
                lease.release().await.expect("release failed");
            }
        });
    }
    running.join_all().await;
}

async fn silent_nodes_cost_nothing(silent: usize) {
    let fleet = Fleet::start(5).behind_proxies();
    fleet.bootstrap().await;
    let builder = fleet.builder().node_timeout(NODE_TIMEOUT);
    let locks = builder.build().expect("invalid configuration");
    let nodes_of_a_lock = || async {
        let request = locks.lock("k").ttl(TTL).wait(DEADLINE);
        let lease = request.acquire().await.expect("acquire failed");
        let nodes = fleet.nodes_with("k");
        lease.release().await.expect("release failed");
        nodes
    };
    eventually_async(DEADLINE, "every node is used", || async {
        nodes_of_a_lock().await == 5
    })
    .await;
    // The silent servers still receive every request, so the test can count the requests there.
    let (silent_servers, healthy_servers) = fleet.servers().split_at(silent);
    for proxy in &fleet.proxies()[..silent] {
        proxy.set(Mode::HoldAnswers);
    }
    eventually_async(DEADLINE, "the silent nodes get no requests", || async {
        let requests = || -> u64 {
            let each = silent_servers.iter();
            each.map(|server| calls(server, acquire_command())).sum()
        };
        let before = requests();
        // On a busy machine, earlier requests may arrive late.
        for _ in 0..20 {
            nodes_of_a_lock().await;
        }
        requests() == before
    })
    .await;
    fleet.assert_no_keys("*").await;

    for tasks in [1, 32] {
        fleet
            .servers()
            .iter()
            .for_each(RedisServer::reset_command_stats);
        acquire_and_release(&locks, tasks).await;
        for server in silent_servers {
            let (acquires, scripts) = (calls(server, "set"), calls(server, "evalsha"));
            // Each new connection sends HELLO and runs one script as a check.
            let releases = scripts.saturating_sub(calls(server, "hello"));
            assert_eq!((acquires, releases), (0, 0), "a silent node got requests");
            let probes = calls(server, "ping") + calls(server, "info");
            // Each new connection also sends `INFO memory`, which is not a probe.
            let probes = probes.saturating_sub(calls(server, "hello"));
            assert!(probes < 50, "{probes} probes");
        }
        let scripts = if is_before_7() { 2 * LOCKS } else { LOCKS };
        eventually(DEADLINE, "the healthy nodes got every release", || {
            healthy_servers
                .iter()
                .all(|server| calls(server, "evalsha") == scripts)
        })
        .await;
        for server in healthy_servers {
            assert_eq!(calls(server, "set"), LOCKS, "not one SET for each lock");
        }
    }

    for proxy in &fleet.proxies()[..silent] {
        proxy.set(Mode::Pass);
    }
    eventually_async(DEADLINE, "every node is used again", || async {
        nodes_of_a_lock().await == 5
    })
    .await;
    fleet.assert_no_keys("*").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_silent_node_of_five_costs_nothing() {
    silent_nodes_cost_nothing(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_silent_nodes_of_five_cost_nothing() {
    silent_nodes_cost_nothing(2).await;
}

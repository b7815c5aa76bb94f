//! The cost of `remember`: time, requests and memory.
//!
//! Run it with `cargo bench --package lock-benches --bench remember`.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use lock_benches::figures::{count, integer, number, percentile, time};
use lock_benches::machine::{load, machine, redis_version};
use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::{DEADLINE, Fleet, RedisServer};

const CALLS: usize = 2000;
const KEYS: usize = 5000;

// Each key is as long as one with a UUID.
#[distributed_lock(key = "pay:1234567:{id:036}", ttl = "30s", wait = "10s", remember = "24h", request = &bytes, manager = locks)]
async fn pay(locks: LockManager, id: usize, bytes: usize) -> Result<String, LockError> {
    // JSON adds two quotes.
    Ok("x".repeat(bytes - 2))
}

#[distributed_lock(key = "row:1234567:{id:036}", ttl = "30s", wait = "10s", fenced = true, lease = lease, manager = locks)]
async fn fenced(locks: LockManager, id: usize) -> Result<u64, LockError> {
    Ok(lease.fence().expect("it is fenced"))
}

#[tokio::main]
async fn main() {
    // In a task, as the handler of a request is.
    let measured = tokio::spawn(async {
        times().await;
        requests().await;
        memory().await;
    });
    measured.await.expect("all calls succeed");
}

async fn timed<T>(call: impl Future<Output = Result<T, LockError>>) -> Duration {
    let start = Instant::now();
    call.await.expect("the servers answer");
    start.elapsed()
}

/// The three kinds of calls take turns, so that a slow moment of the machine affects all of them.
async fn times() {
    const TURN: usize = 100;
    let fleet = Fleet::start(5);
    let locks = fleet.patient_manager().await;
    let version = redis_version(&fleet.servers()[0]);
    println!(
        "{}, load {}; Redis {version} without persistence",
        machine(),
        load()
    );
    let mut times = [const { Vec::new() }; 3];
    for first in (0..CALLS).step_by(TURN) {
        for id in first..first + TURN {
            times[0].push(timed(fenced(locks.clone(), id)).await);
        }
        for times in &mut times[1..] {
            for id in first..first + TURN {
                times.push(timed(pay(locks.clone(), id, 100)).await);
            }
        }
    }
    println!("\nmedian call with five servers and one task");
    let medians = times.map(|times| percentile(&times, 50));
    for (name, median) in ["fenced lock", "fresh result", "stored answer"]
        .iter()
        .zip(medians)
    {
        println!(
            "  {name}: {}, {} times a fenced lock",
            time(median),
            count(median / medians[0])
        );
    }
}

/// The scripts that a server has run since the last call of this function.
fn scripts(server: &RedisServer) -> f64 {
    let stats = server.command_stats();
    server.reset_command_stats();
    number(
        ["eval", "evalsha"]
            .iter()
            .filter_map(|name| stats.get(*name))
            .sum::<u64>(),
    )
}

async fn requests() {
    let fleet = Fleet::start(5);
    let locks = fleet.patient_manager().await;
    let for_each_server = || fleet.servers().iter().map(scripts).sum::<f64>() / 5.0;
    timed(pay(locks.clone(), CALLS, 100)).await;
    for_each_server();
    println!("\nrequests to each of five servers");
    for name in ["fresh result", "stored answer"] {
        for id in 0..500 {
            timed(pay(locks.clone(), id, 100)).await;
        }
        println!("  {name}: {}", count(for_each_server() / 500.0));
    }
    for (name, id) in [("a new key", CALLS + 1), ("a stored answer", 0)] {
        join_all((0..1000).map(|_| timed(pay(locks.clone(), id, 100)))).await;
        println!(
            "  1,000 calls at once for {name}: {}",
            count(for_each_server())
        );
    }
}

fn used_memory(server: &RedisServer) -> f64 {
    let info: redis::InfoDict = server.command(&["INFO", "memory"]);
    let field = |name| info.get::<f64>(name).expect("INFO has this field");
    field("used_memory") - field("mem_clients_normal")
}

async fn memory() {
    println!("\nbytes on each server for a key of 48 bytes, over {KEYS} keys");
    for bytes in [None, Some(100), Some(1000), Some(10_000)] {
        let fleet = Fleet::start(1);
        let locks = &fleet.patient_manager().await;
        let call = |id| async move {
            match bytes {
                None => timed(fenced(locks.clone(), id)).await,
                Some(bytes) => timed(pay(locks.clone(), id, bytes)).await,
            };
        };
        // The server allocates statistics at the first use of each command.
        call(KEYS).await;
        used_memory(&fleet.servers()[0]);
        let before = used_memory(&fleet.servers()[0]);
        stream::iter(0..KEYS).for_each_concurrent(8, call).await;
        locks.shutdown(DEADLINE).await;
        let each = integer((used_memory(&fleet.servers()[0]) - before) / number(KEYS));
        match bytes {
            None => println!("  the fencing token alone: {each}"),
            Some(bytes) => println!("  with a result of {bytes} bytes: {each}"),
        }
    }
}

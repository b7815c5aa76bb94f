//! The cost of `permits`: the round trips of a call, and how soon a free permit reaches another manager.
//!
//! Run it with `cargo bench --package lock-benches --bench permits`.

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use lock_benches::distance::delayed;
use lock_benches::figures::{count, percentile, time};
use lock_benches::machine::{load, machine};
use lock_runtime::{Lease, LockError, LockManager, LockManagerBuilder, LockRequest};
use lock_tests::{Fleet, patient_builder};
use tokio::time::sleep;

const TTL: Duration = Duration::from_mins(1);
const SAMPLES: usize = 50;

/// So long that the work of client and servers does not count.
const DISTANCE: Duration = Duration::from_millis(20);

type Error = Box<dyn std::error::Error>;

fn one_of(locks: &LockManager, permits: usize) -> LockRequest {
    let lock = locks.lock(format!("exports:{permits}"));
    lock.ttl(TTL).permits(permits)
}

async fn take(locks: &LockManager, permits: usize, calls: usize) -> Result<Vec<Lease>, LockError> {
    try_join_all((0..calls).map(|_| one_of(locks, permits).acquire())).await
}

async fn median(mut call: impl AsyncFnMut()) -> f64 {
    let mut times = Vec::new();
    for _ in 0..SAMPLES {
        let start = Instant::now();
        call().await;
        times.push(start.elapsed());
    }
    percentile(&times, 50)
}

async fn round_trips(fleet: &Fleet, holder: &LockManager) -> Result<(), Error> {
    let urls = fleet
        .servers()
        .iter()
        .map(|server| delayed(server.address(), DISTANCE));
    let far = urls
        .fold(patient_builder(), LockManagerBuilder::node)
        .build()?;
    let call = async |request: LockRequest| request.run(|_| async {}).await;
    let plain = median(async || call(far.lock("plain").ttl(TTL)).await.expect("it is free")).await;
    let measure = async |case, is_busy: bool| {
        let call = async || match call(one_of(&far, 100)).await {
            Ok(()) => assert!(!is_busy),
            Err(error) => assert!(is_busy && error.is_busy(), "{error}"),
        };
        println!("  {case}: {}", count(median(call).await / plain * 2.0));
    };
    println!("round trips of the median call with 100 permits, if a plain lock has two");
    measure("none is held", false).await;
    let _held = take(holder, 100, 99).await?;
    measure("99 are held", false).await;
    let _last = one_of(holder, 100).wait(TTL).acquire().await?;
    measure("all are held", true).await;
    Ok(())
}

async fn wake_up(holder: &LockManager, waiter: &LockManager, permits: usize) -> Result<(), Error> {
    let mut held = take(holder, permits, permits).await?;
    let mut times = Vec::new();
    for sample in 0..SAMPLES {
        let waiting = tokio::spawn(one_of(waiter, permits).wait(TTL).acquire());
        sleep(Duration::from_millis(fastrand::u64(50..100))).await;
        let start = Instant::now();
        drop(held.swap_remove(sample % permits));
        let lease = waiting.await??;
        times.push(start.elapsed());
        lease.release().await?;
        held.push(one_of(holder, permits).wait(TTL).acquire().await?);
    }
    let [median, longest] = [50, 100].map(|percent| time(percentile(&times, percent)));
    println!("  {permits} permits: median {median}, longest {longest}");
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let fleet = Fleet::start(5);
    let (holder, waiter) = (fleet.patient_manager().await, fleet.patient_manager().await);
    println!("{}, load {}; five servers", machine(), load());
    round_trips(&fleet, &holder).await?;
    println!("from a release until a waiter of another manager has the permit");
    for permits in [5, 1024] {
        wake_up(&holder, &waiter, permits).await?;
    }
    Ok(())
}

//! Compares the time and the memory of a call with that of another commit. Run it with `scripts/compare`, which provides the crate `base`.
//!
//! The versions take turns on one Redis server and one PostgreSQL. The ratio is the median over pairs of calls from neighboring turns.
//!
//! With the feature `same-version`, both sides are this version. That shows the noise, and lets Clippy check these files.

#![allow(clippy::duplicate_mod, reason = "both versions run the same code")]

use std::time::Duration;

use lock_tests::allocator::Counted;
use lock_tests::{DEADLINE, Postgres, RedisServer, eventually};

/// The library of the other commit.
#[path = "."]
pub mod old {
    #[cfg(not(feature = "same-version"))]
    use base as runtime;
    #[cfg(feature = "same-version")]
    use lock_runtime as runtime;
    pub(crate) mod calls;
    pub(crate) mod keys;
    #[path = "../../src/sale/replica.rs"]
    pub mod replica;
    use crate::workload;
}

/// The library of the working tree.
#[path = "."]
pub mod new {
    use lock_runtime as runtime;
    pub(crate) mod calls;
    pub(crate) mod keys;
    #[path = "../../src/sale/replica.rs"]
    pub mod replica;
    use crate::workload;
}

mod contended_key;
#[path = "../../src/distance.rs"]
#[allow(
    unreachable_pub,
    reason = "it is also a part of the library of the benchmarks"
)]
mod distance;
mod several_keys;
mod storage;
#[path = "../../src/sale/workload.rs"]
pub mod workload;

#[global_allocator]
static HEAP: Counted = Counted;

const ROUNDS: usize = 5;
const TURNS_IN_A_ROUND: usize = 100;
const CALLS_IN_A_TURN: usize = 10;

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Clone, Copy)]
enum Call {
    Plain,
    Handler,
    Job,
    InnerJob,
    Transaction,
    Payment,
    Replay,
}

/// The times of the old version, and of the new one.
type Times = [Vec<Duration>; 2];

struct Versions(old::calls::Version, new::calls::Version);

impl Versions {
    async fn time(&mut self, side: usize, call: Call) -> Result<Duration, Error> {
        match side {
            0 => self.0.time(call).await,
            _ => self.1.time(call).await,
        }
    }

    /// The versions take turns, so that a slow moment of the machine affects both. Each is first equally often.
    async fn round(&mut self, call: Call) -> Result<Times, Error> {
        let mut times = Times::default();
        for side in [0, 1, 1, 0].into_iter().cycle().take(2 * TURNS_IN_A_ROUND) {
            for _ in 0..CALLS_IN_A_TURN {
                times[side].push(self.time(side, call).await?);
            }
        }
        Ok(times)
    }

    async fn print_row(&mut self, name: &str, call: Call) -> Result<(), Error> {
        // The first round opens connections and prepares statements.
        self.round(call).await?;
        let mut rounds = Vec::new();
        for _ in 0..ROUNDS {
            rounds.push(self.round(call).await?);
        }
        print_rounds(name, &rounds);
        Ok(())
    }
}

fn print_header(rounds: usize) {
    println!("\n| median call | the commit | this version | ratio | in {rounds} rounds |");
    println!("|---|---|---|---|---|");
}

fn print_rounds(name: &str, rounds: &[Times]) {
    let (mut all, mut ratios) = (Times::default(), Vec::new());
    for [old, new] in rounds {
        all[0].extend(old);
        all[1].extend(new);
        ratios.push(ratio(old, new));
    }
    ratios.sort_by(f64::total_cmp);
    let (ratio, lowest, highest) = (ratio(&all[0], &all[1]), ratios[0], ratios[rounds.len() - 1]);
    let [old, new] = all.map(median_micros);
    println!("| {name} | {old:.0} µs | {new:.0} µs | {ratio:.3} | {lowest:.3} to {highest:.3} |");
}

/// The median ratio of calls from neighboring turns. It varies less than a ratio of two medians if the machine changes its speed.
fn ratio(old: &[Duration], new: &[Duration]) -> f64 {
    let pairs = old.iter().zip(new);
    let mut ratios: Vec<_> = pairs.map(|(old, new)| new.div_duration_f64(*old)).collect();
    ratios.sort_by(f64::total_cmp);
    ratios[ratios.len() / 2]
}

fn median_micros(mut times: Vec<Duration>) -> f64 {
    times.sort_unstable();
    times[times.len() / 2].as_secs_f64() * 1e6
}

async fn measure() -> Result<(), Error> {
    let (redis, postgres) = (RedisServer::start(), Postgres::start());
    postgres.query("CREATE TABLE ledger (payment bigint)");
    let mut versions = Versions(
        old::calls::Version::connect("old", &redis.url(), &postgres.url()).await?,
        new::calls::Version::connect("new", &redis.url(), &postgres.url()).await?,
    );
    print_header(ROUNDS);
    versions.print_row("plain", Call::Plain).await?;
    versions.print_row("axum handler", Call::Handler).await?;
    versions.print_row("job with `tick`", Call::Job).await?;
    versions.print_row("inner job", Call::InnerJob).await?;
    for fsync in ["on", "off"] {
        postgres.query(&format!("ALTER SYSTEM SET fsync = {fsync}"));
        postgres.query("SELECT pg_reload_conf()");
        eventually(DEADLINE, "the setting applies", || {
            postgres.query("SHOW fsync") == fsync
        })
        .await;
        let name = format!("transaction with `remember`, `fsync = {fsync}`");
        versions.print_row(&name, Call::Transaction).await?;
        let name = format!("payment with `once_per`, `fsync = {fsync}`");
        versions.print_row(&name, Call::Payment).await?;
    }
    versions
        .print_row("replay of a payment", Call::Replay)
        .await?;
    storage::measure(&mut versions, &postgres).await?;
    println!(
        "\n| bytes of its future, and of a waiting call | the commit | this version |\n|---|---|---|"
    );
    // Redis is paused, so each call is still waiting when its bytes are counted.
    redis.pause();
    for ((call, old), (_, new)) in versions.0.bytes().into_iter().zip(versions.1.bytes()) {
        println!("| {call} | {old:?} | {new:?} |");
    }
    redis.resume();
    contended_key::measure().await;
    several_keys::measure(&postgres).await
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    // In a task, as the handler of a request is.
    tokio::spawn(measure()).await?
}

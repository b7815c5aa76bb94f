//! Measures how long it takes to acquire and release locks that only one task wants.

use std::sync::Arc;
use std::time::{Duration, Instant};

use lock_tests::Fleet;
use tokio::task::JoinSet;

use crate::clients::{Client, acquire, with_timeout};
use crate::figures::{number, percentile};
use crate::machine::processor_time;
use crate::results::Failures;
use crate::servers;

/// How much work there is.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// How many tasks run at the same time.
    pub tasks: usize,
    /// How long they run.
    pub time: Duration,
}

/// The results. A cycle is one acquire and one release.
#[derive(Clone, Debug, Default)]
pub struct Cycles {
    /// The calls that failed.
    pub failures: Failures,
    acquire_times: Vec<Duration>,
    total_times: Vec<Duration>,
    elapsed: Duration,
    client_cpu: Duration,
    server_cpu: Duration,
}

impl Cycles {
    /// How many cycles succeeded.
    pub fn count(&self) -> f64 {
        number(self.total_times.len())
    }

    /// Cycles per second.
    pub fn rate(&self) -> f64 {
        self.count() / self.elapsed.as_secs_f64()
    }

    /// The processor time of this process for each cycle, in seconds.
    pub fn client_cpu(&self) -> f64 {
        self.client_cpu.as_secs_f64() / self.count()
    }

    /// The processor time of all servers for each cycle, in seconds.
    pub fn server_cpu(&self) -> f64 {
        self.server_cpu.as_secs_f64() / self.count()
    }

    /// A percentile of the time for a cycle, in seconds.
    pub fn cycle(&self, percent: usize) -> f64 {
        percentile(&self.total_times, percent)
    }

    /// A percentile of the time for an acquire, in seconds.
    pub fn acquire(&self, percent: usize) -> f64 {
        percentile(&self.acquire_times, percent)
    }

    async fn run_one(&mut self, client: &dyn Client, key: String) -> Result<(), String> {
        let started = Instant::now();
        let acquired = if let Some(call) = client.run(&key) {
            with_timeout(call).await?
        } else {
            let held = acquire(client, key).await?;
            let acquired = Instant::now();
            held.release().await?;
            acquired
        };
        self.acquire_times.push(acquired.duration_since(started));
        self.total_times.push(started.elapsed());
        Ok(())
    }
}

/// Acquires and releases locks for some time. All keys start with `label`.
pub async fn cycles(client: &Arc<dyn Client>, fleet: &Fleet, label: &str, load: Load) -> Cycles {
    let server_cpu = servers::processor_time(fleet);
    let client_cpu = processor_time();
    let started = Instant::now();
    let mut running = JoinSet::new();
    for task in 0..load.tasks {
        let (client, label) = (Arc::clone(client), label.to_owned());
        running.spawn(async move {
            let mut cycles = Cycles::default();
            for number in 0_u64.. {
                if started.elapsed() > load.time {
                    break;
                }
                let key = format!("{label}:{task}:{number}");
                if let Err(error) = cycles.run_one(&*client, key).await {
                    cycles.failures.add(error);
                }
            }
            cycles
        });
    }
    let mut all = Cycles::default();
    for cycles in running.join_all().await {
        all.acquire_times.extend(cycles.acquire_times);
        all.total_times.extend(cycles.total_times);
        all.failures.merge(cycles.failures);
    }
    all.elapsed = started.elapsed();
    all.client_cpu = processor_time().saturating_sub(client_cpu);
    all.server_cpu = servers::processor_time(fleet).saturating_sub(server_cpu);
    all
}

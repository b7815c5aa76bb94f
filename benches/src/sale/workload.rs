//! The callers of a sale, and what is measured. `scripts/compare` includes this file too.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use lock_tests::{Fleet, RedisServer};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// A boxed future.
pub type Work<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Runs the body of the numbered caller under the lock. Returns false if the lock stayed busy.
pub type Replica = Arc<dyn Fn(usize, Work<()>) -> Work<Result<bool, String>> + Send + Sync>;

/// The settings of one run.
#[derive(Clone, Copy, Debug)]
pub struct Sale {
    /// Each has its own connections.
    pub replicas: usize,
    /// The total over all replicas.
    pub callers: usize,
    /// How long a call holds the lock.
    pub body: Duration,
    /// More than one makes the lock a semaphore.
    pub permits: u16,
    /// Each caller also locks its own key, which sorts before the hot one.
    pub has_two_keys: bool,
    /// How long a call waits for the lock.
    pub wait: Duration,
    /// The longest random pause before each call.
    pub pause: Duration,
    /// How long the callers run before the measurement starts.
    pub warm_up: Duration,
    /// The length of the measurement.
    pub time: Duration,
}

/// What happened during the measurement.
#[derive(Clone, Debug, Default)]
pub struct Sales {
    /// The duration of each successful call.
    pub latencies: Vec<Duration>,
    /// The time from the end of a body to the start of the next, if that call was already waiting.
    pub gaps: Vec<Duration>,
    /// The successful calls of each replica.
    pub served: Vec<u32>,
    /// Calls that gave up on a busy lock.
    pub busy: u32,
    /// Calls that failed for another reason.
    pub errors: u32,
    /// The highest number of concurrent bodies.
    pub max_bodies: u16,
    /// The actual length of the measurement.
    pub elapsed: Duration,
    commands: u32,
    bodies: u16,
    last_end: Option<Instant>,
}

impl Sales {
    /// Successful calls per second.
    pub fn throughput(&self) -> f64 {
        self.successes() / self.elapsed.as_secs_f64()
    }

    /// The commands on all servers per successful call, including those inside scripts.
    pub fn commands(&self) -> f64 {
        f64::from(self.commands) / self.successes()
    }

    fn successes(&self) -> f64 {
        self.served.iter().sum::<u32>().into()
    }
}

impl Sale {
    /// The standard case. The warm-up covers one `wait`, so that the measurement includes calls that time out.
    pub fn new(replicas: usize, callers: usize, body_millis: u64) -> Self {
        Self {
            replicas,
            callers,
            body: Duration::from_millis(body_millis),
            permits: 1,
            has_two_keys: false,
            wait: Duration::from_secs(2),
            pause: Duration::from_millis(200),
            warm_up: Duration::from_secs(2),
            time: Duration::from_secs(4),
        }
    }

    /// Cancels all calls at the end, so a library may leave keys on the servers.
    pub async fn run(self, fleet: &Fleet, replicas: &[Replica]) -> Sales {
        let empty = Sales {
            served: vec![0; replicas.len()],
            ..Sales::default()
        };
        let (sales, mut callers) = (Arc::new(Mutex::new(empty.clone())), JoinSet::new());
        for caller in 0..self.callers {
            let replica = Arc::clone(&replicas[caller % replicas.len()]);
            callers.spawn(self.call(caller, replica, Arc::clone(&sales)));
        }
        sleep(self.warm_up).await;
        let (before, started) = (commands(fleet), Instant::now());
        update(&sales, |sales| {
            *sales = Sales {
                bodies: sales.bodies,
                ..empty
            }
        });
        sleep(self.time).await;
        let mut measured = update(&sales, |sales| sales.clone());
        measured.elapsed = started.elapsed();
        measured.commands = commands(fleet) - before;
        callers.shutdown().await;
        measured
    }

    async fn call(self, caller: usize, replica: Replica, sales: Arc<Mutex<Sales>>) {
        loop {
            sleep(self.pause.mul_f64(fastrand::f64())).await;
            let (started, shared) = (Instant::now(), Arc::clone(&sales));
            let body = async move {
                update(&shared, |sales| {
                    sales.bodies += 1;
                    sales.max_bodies = sales.max_bodies.max(sales.bodies);
                    let end = sales.last_end.take().filter(|end| started < *end);
                    sales.gaps.extend(end.map(|end| end.elapsed()));
                });
                sleep(self.body).await;
                update(&shared, |sales| {
                    sales.bodies -= 1;
                    sales.last_end = Some(Instant::now());
                });
            };
            let outcome = replica(caller, Box::pin(body)).await;
            update(&sales, |sales| match outcome {
                Ok(true) => {
                    sales.served[caller % self.replicas] += 1;
                    sales.latencies.push(started.elapsed());
                }
                Ok(false) => sales.busy += 1,
                Err(_) => sales.errors += 1,
            });
        }
    }
}

fn update<T>(sales: &Mutex<Sales>, change: impl FnOnce(&mut Sales) -> T) -> T {
    change(&mut sales.lock().expect("no caller panics"))
}

/// The commands that all servers have executed, according to `INFO commandstats`.
pub fn commands(fleet: &Fleet) -> u32 {
    let stats = fleet.servers().iter().flat_map(RedisServer::command_stats);
    let total: u64 = stats.map(|(_, calls)| calls).sum();
    total.try_into().expect("a run is short")
}

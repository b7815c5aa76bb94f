//! One replica of a service with a cron job. It writes what happens to a journal.

use lock_runtime::{LockError, LockManager, distributed_lock, install, installed};
use lock_tests::replicas::{Entry, STEPS, now};
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

const USAGE: &str = "\
usage: replica --name NAME --journal FILE [--job MS] [--ttl MS] [--wait MS] [--grace MS] [--every MS]

Runs a job at each full second, until SIGTERM. With --every, it runs the job in that period, from a timer that starts at a random
moment and is not exact.";

struct Options {
    name: String,
    journal: File,
    job: Duration,
    ttl: Duration,
    wait: Duration,
    grace: Duration,
    every: Duration,
}

fn main() -> ExitCode {
    lock_tests::program::run(USAGE, parse, |options| {
        lock_tests::logs::capture();
        serve(Box::leak(Box::new(options)))
    })
}

fn parse(arguments: &[String]) -> Option<Options> {
    let value = |name: &str| {
        let mut pairs = arguments.chunks(2).filter(|pair| pair[0] == name);
        Some(pairs.next()?.get(1)?.as_str())
    };
    let time = |name: &str, default: u64| -> Option<Duration> {
        let millis = value(name).map_or(Some(default), |millis| millis.parse().ok())?;
        Some(Duration::from_millis(millis))
    };
    let journal = value("--journal")?;
    let journal = OpenOptions::new().create(true).append(true).open(journal);
    Some(Options {
        name: value("--name")?.to_owned(),
        journal: journal.ok()?,
        job: time("--job", 20)?,
        ttl: time("--ttl", 5000)?,
        wait: time("--wait", 0)?,
        grace: time("--grace", 25_000)?,
        every: time("--every", 0)?,
    })
}

impl Options {
    /// Appends an entry to the journal in a single write, because other replicas append to the same file.
    fn write(&self, tick: u64, what: &str) {
        let entry = Entry {
            tick,
            replica: self.name.clone(),
            what: what.to_owned(),
            at: now(),
        };
        let mut journal = &self.journal;
        journal
            .write_all(entry.to_string().as_bytes())
            .expect("the journal is writable");
    }

    #[distributed_lock(key = "job", ttl = self.ttl, wait = self.wait, max_hold = "30d", tick = tick, name = "job")]
    async fn run_for(&self, tick: u64) -> Result<Option<()>, LockError> {
        self.work(tick).await;
        Ok(Some(()))
    }

    #[distributed_lock(key = "job", ttl = self.ttl, wait = self.wait, every = self.every, max_hold = "30d", name = "job")]
    async fn run_in_period(&self, tick: u64) -> Result<Option<()>, LockError> {
        self.work(tick).await;
        Ok(Some(()))
    }

    async fn work(&self, tick: u64) {
        self.write(tick, "begins");
        for _ in 0..STEPS {
            sleep(self.job / STEPS).await;
            self.write(tick, "works");
        }
        self.write(tick, "succeeds");
    }

    async fn call(&self, tick: u64) {
        self.write(tick, "asks");
        let unknown = || {
            let log = lock_tests::logs::captured();
            log.matches("not known to enough lock nodes").count()
        };
        let before = unknown();
        let result = if self.every.is_zero() {
            self.run_for(tick).await
        } else {
            self.run_in_period(tick).await
        };
        let result = match result {
            Ok(Some(())) if unknown() > before => "is not recorded".to_owned(),
            Ok(Some(())) => "is recorded".to_owned(),
            Ok(None) => "skips".to_owned(),
            Err(error) => format!("fails: {error}"),
        };
        self.write(tick, &result);
    }

    /// Sleeps until the next full second, and returns it as Unix time. With `--every`, sleeps for one period with 5%
    /// jitter instead, and returns the Unix time in milliseconds.
    async fn next_tick(&self) -> u64 {
        if self.every.is_zero() {
            let tick = now().as_secs() + 1;
            while let Some(left) = Duration::from_secs(tick).checked_sub(now()) {
                sleep(left.max(Duration::from_millis(1))).await;
            }
            return tick;
        }
        sleep(self.every.mul_f64(0.95 + 0.1 * fastrand::f64())).await;
        u64::try_from(now().as_millis()).expect("a time in this century")
    }
}

#[tokio::main]
async fn serve(options: &'static Options) -> ExitCode {
    let mut stop = signal(SignalKind::terminate()).expect("a handler for SIGTERM");
    let locks = LockManager::from_env().expect("LOCK_NODES is valid");
    install(locks).expect("no other manager");
    let calls = tokio::spawn(async {
        sleep(options.every.mul_f64(fastrand::f64())).await;
        loop {
            let tick = options.next_tick().await;
            options.call(tick).await;
        }
    });
    stop.recv().await;
    let locks = installed().expect("the manager was installed");
    let shutdown = locks.shutdown(options.grace).await;
    calls.abort();
    ExitCode::from(u8::from(shutdown.stopped > 0))
}

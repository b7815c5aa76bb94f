//! A cron job in a service with several replicas. For each tick, one of them runs the job.
//!
//! Run it with `cargo run --example cron`. It needs no Redis, because this process simulates three replicas for five
//! ticks. With `LOCK_NODES`, each process is one replica, so start several.
//!
//! For your own service, start from `examples/cron_job.rs`. The loop in `run_replica` stands in for a scheduler, so
//! that it can print what each replica does on each tick.

use std::error::Error;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lexopt::{Arg::Long, ValueExt};
use lock_runtime::{Cron, LockError, LockManager, distributed_lock, install, stop_signal};
use tokio::{task::JoinSet, time::sleep};

const HELP: &str = "\
Runs a job each second, or on a schedule, on one of several replicas.

Usage: cron [OPTIONS]                       three replicas in this process
       LOCK_NODES=redis://… cron [OPTIONS]  one replica, which also needs LOCK_PREFIX

  --schedule CRON    when the job is due, such as '0 3 * * *' or '*/2 * * * * *'

  --zone NAME        the time zone of --schedule [default: its CRON_TZ, or UTC]
  --catch-up TIME    how long after its due time a run of --schedule may begin [default: 1h]

  --ticks N          end after N ticks [default: 5, or no end with LOCK_NODES]

  --replica NAME     the name of this replica, with LOCK_NODES [default: LOCK_HOLDER, or p and the process id]

  --metrics ADDRESS  serve /metrics, with the feature `metrics`
  --help             show this text
";

#[derive(Clone)]
struct Schedule {
    cron: Cron,
    catch_up: Duration,
}

/// The job that `--schedule` runs. For a fixed schedule, write `cron = "0 3 * * *", zone = "Europe/Berlin"`.
#[distributed_lock(
    key = "cron:invoices",
    ttl = "10s",
    cron = schedule.cron,
    catch_up = schedule.catch_up,
    max_hold = "30m",
    lease = lease,
)]
async fn send_invoices(schedule: Schedule, replica: String) -> io::Result<()> {
    let tick = lease
        .due()
        .and_then(|due| due.duration_since(UNIX_EPOCH).ok())
        .unwrap_or_default()
        .as_secs();
    writeln!(io::stdout(), "tick={tick} replica={replica} ran")
}

/// Runs `send_invoices` on its schedule until shutdown. Every replica calls this function.
async fn repeat_invoices(
    locks: LockManager,
    schedule: Schedule,
    replica: String,
) -> io::Result<Counts> {
    locks
        .repeat(move || send_invoices(schedule.clone(), replica.clone()))
        .await?;
    Ok(Counts::default())
}

/// Waits until the scheduled job has succeeded `--ticks` times, on any replica. The run for the last due time before
/// startup counts too. Never returns if there is no schedule or no tick limit.
async fn wait_for_successes(locks: &LockManager, options: &Options) -> io::Result<()> {
    let Some(schedule) = options
        .schedule
        .as_ref()
        .filter(|_| options.ticks < u64::MAX)
    else {
        return std::future::pending().await;
    };
    let began = SystemTime::now();
    let mut last = 0;
    let mut count = 0;
    while count < options.ticks {
        sleep(Duration::from_millis(200)).await;
        if let Some(run) = locks.inspect("cron:invoices").await?.last_run
            && run.tick > last
            && run.due().and_then(|due| schedule.cron.next_after(due)) > Some(began)
        {
            last = run.tick;
            count += 1;
        }
    }
    Ok(())
}

#[cfg(feature = "metrics")]
async fn serve_metrics(address: SocketAddr) -> Result<(), Box<dyn Error>> {
    // Without buckets, the exporter creates summaries, which the alerts cannot use.
    let mut builder = metrics_exporter_prometheus::PrometheusBuilder::new();
    for &(name, bounds) in lock_runtime::buckets::ALL {
        let name = metrics_exporter_prometheus::Matcher::Full(name.into());
        builder = builder.set_buckets_for_metric(name, bounds)?;
    }
    let metrics = builder.install_recorder()?;
    let upkeep = metrics.clone();
    tokio::spawn(async move {
        loop {
            sleep(Duration::from_secs(5)).await;
            upkeep.run_upkeep();
        }
    });
    let routes = axum::Router::new().route(
        "/metrics",
        axum::routing::get(move || async move { metrics.render() }),
    );
    tokio::spawn(axum::serve(tokio::net::TcpListener::bind(address).await?, routes).into_future());
    Ok(())
}

/// Runs the job for `tick`, or returns `None` if another replica has already done so or is still running it after
/// `wait`. If a replica dies during the run, a waiting one takes over.
#[distributed_lock(
    key = "cron:report",
    tick = due(tick),
    ttl = "3s",
    wait = "5s",
    max_hold = "10m",
)]
async fn send_report(tick: u64, replica: &str) -> io::Result<Option<()>> {
    writeln!(io::stdout(), "tick={tick} replica={replica} ran")?;
    Ok(Some(()))
}

/// Returns the time at which `tick` is due. Ticks are Unix time in seconds, so all replicas agree on them.
fn due(tick: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(tick)
}

fn current_tick() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}

#[derive(Default)]
struct Counts {
    ticks: u64,
    runs: u64,
    skips: u64,
    failures: u64,
}

/// One replica's scheduler loop. Calls `send_report` on each tick, and stops after `ticks` calls or at shutdown.
async fn run_replica(name: String, first: u64, ticks: u64) -> io::Result<Counts> {
    let mut tick = first;
    let mut counts = Counts::default();
    while counts.ticks < ticks {
        // Real timers do not fire at exactly the same moment. Simulate that, so that the replicas take turns being first.
        let turn = (tick + name.bytes().map(u64::from).sum::<u64>()) % 3;
        let fires_at = due(tick) + Duration::from_millis(100 * turn);
        let delay = fires_at.duration_since(SystemTime::now());
        sleep(delay.unwrap_or_default()).await;

        match send_report(tick, &name).await {
            Ok(Some(())) => counts.runs += 1,
            Ok(None) => {
                writeln!(io::stdout(), "tick={tick} replica={name} skipped")?;
                counts.skips += 1;
            }
            Err(error) => match error.downcast::<LockError>()? {
                LockError::ShuttingDown { .. } => break,
                error => {
                    eprintln!("tick={tick} replica={name} failed: {error}");
                    counts.failures += 1;
                }
            },
        }
        counts.ticks += 1;
        // After a stall or an outage, catch up on at most ten missed ticks.
        tick = (tick + 1).max(current_tick().saturating_sub(10));
    }
    Ok(counts)
}

async fn add_counts(
    replicas: &mut JoinSet<io::Result<Counts>>,
    total: &mut Counts,
) -> io::Result<()> {
    while let Some(counts) = replicas.join_next().await {
        let counts = counts??;
        total.ticks = total.ticks.max(counts.ticks);
        total.runs += counts.runs;
        total.skips += counts.skips;
        total.failures += counts.failures;
    }
    Ok(())
}

async fn run(options: Options) -> Result<(), Box<dyn Error>> {
    let stop = stop_signal()?;
    if let Some(address) = options.metrics {
        #[cfg(feature = "metrics")]
        serve_metrics(address).await?;
        #[cfg(not(feature = "metrics"))]
        return Err(format!("--metrics {address} needs `--features metrics`").into());
    }
    if options.schedule.is_some() {
        // `repeat` reports failures and missed due times in the log.
        tracing_subscriber::fmt()
            .with_writer(io::stderr)
            .with_ansi(false)
            .init();
    }
    let locks = if options.has_nodes {
        LockManager::from_env()?
    } else {
        eprintln!("LOCK_NODES is not set, so the locks work only in this process");
        LockManager::in_memory()
    };
    install(locks.clone())?;

    let first = current_tick() + 1;
    let mut replicas = JoinSet::new();
    for name in options.replicas.clone() {
        match options.schedule.clone() {
            Some(schedule) => replicas.spawn(repeat_invoices(locks.clone(), schedule, name)),
            None => replicas.spawn(run_replica(name, first, options.ticks)),
        };
    }

    let mut total = Counts::default();
    let ended = tokio::select! {
        ended = add_counts(&mut replicas, &mut total) => Some(ended),
        ended = wait_for_successes(&locks, &options) => Some(ended),
        () = stop => None,
    };
    // Give a running job 25 seconds to finish.
    if locks.shutdown(Duration::from_secs(25)).await.stopped > 0 {
        return Err("the job did not finish in time, and was stopped".into());
    }
    let has_ended_by_itself = ended.transpose()?.is_some();
    add_counts(&mut replicas, &mut total).await?;
    if options.schedule.is_some() {
        return Ok(());
    }

    let Counts {
        ticks,
        runs,
        skips,
        failures,
    } = total;
    writeln!(io::stdout(), "ticks={ticks} runs={runs} skips={skips}")?;
    if has_ended_by_itself && failures > 0 {
        return Err(format!("{failures} of {ticks} ticks failed").into());
    }
    Ok(())
}

struct Options {
    has_nodes: bool,
    ticks: u64,
    replicas: Vec<String>,
    schedule: Option<Schedule>,
    metrics: Option<SocketAddr>,
}

/// Parses the command line and the environment. Returns `None` for `--help`.
fn options() -> Result<Option<Options>, lexopt::Error> {
    let has_nodes = std::env::var_os("LOCK_NODES").is_some();
    let (mut ticks, mut replicas) = if has_nodes {
        // In a container, the process id is usually 1, so it does not tell the replicas apart.
        let name = match std::env::var("LOCK_HOLDER") {
            Ok(holder) if !holder.is_empty() => holder,
            _ => format!("p{}", std::process::id()),
        };
        (u64::MAX, vec![name])
    } else {
        (5, ["a", "b", "c"].map(String::from).into())
    };
    let mut cron = None::<Cron>;
    let mut zone = None;
    let mut catch_up = None;
    let mut metrics = None;
    let mut parser = lexopt::Parser::from_env();
    while let Some(argument) = parser.next()? {
        match argument {
            Long("schedule") => cron = Some(parser.value()?.parse()?),
            Long("zone") => zone = Some(parser.value()?.string()?),
            Long("catch-up") => {
                catch_up = Some(parser.value()?.parse_with(humantime::parse_duration)?);
            }
            Long("metrics") => metrics = Some(parser.value()?.parse()?),
            Long("ticks") => ticks = parser.value()?.parse()?,
            Long("replica") if has_nodes => replicas = vec![parser.value()?.string()?],
            Long("replica") => {
                return Err(
                    "--replica needs LOCK_NODES, to share locks with other processes".into(),
                );
            }
            Long("help") => return Ok(None),
            other => return Err(other.unexpected()),
        }
    }
    let schedule = match cron {
        Some(cron) => Some(Schedule {
            cron: match zone {
                Some(zone) => cron.zone(&zone).map_err(|error| error.to_string())?,
                None => cron,
            },
            catch_up: catch_up.unwrap_or(Duration::from_hours(1)),
        }),
        None if zone.is_some() || catch_up.is_some() => {
            return Err("--zone and --catch-up need --schedule".into());
        }
        None => None,
    };
    Ok(Some(Options {
        has_nodes,
        ticks,
        replicas,
        schedule,
        metrics,
    }))
}

#[tokio::main]
async fn main() -> ExitCode {
    let result = match options() {
        Ok(Some(options)) => run(options).await,
        Ok(None) => write!(io::stdout(), "{HELP}").map_err(Into::into),
        Err(error) => {
            eprint!("{error}\n\n{HELP}");
            return 2.into();
        }
    };
    if let Err(error) = &result {
        eprintln!("{error}");
    }
    u8::from(result.is_err()).into()
}

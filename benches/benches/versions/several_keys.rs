//! Compares calls with several keys. Each answer of Redis and PostgreSQL is 0.5 ms late.

use std::time::{Duration, Instant};

use lock_tests::{Fleet, Postgres};
use sqlx::postgres::PgPoolOptions;

use crate::distance::{delayed, delayed_postgres};
use crate::{Error, median_micros, new, old};

const LATE: Duration = Duration::from_micros(500);

#[derive(Clone, Copy)]
pub(crate) enum Work {
    Keys(u32),
    /// Two random accounts out of ten.
    Pairs,
    Debit {
        accounts: i64,
        is_in_background: bool,
    },
}

/// Four processes of each version. Each has its own manager and its own connections.
struct Site(Vec<(old::keys::Process, new::keys::Process)>);

impl Site {
    async fn connect(fleet: &Fleet, postgres: &Postgres) -> Result<Self, Error> {
        let nodes = fleet.servers().iter().map(|it| delayed(it.address(), LATE));
        let (nodes, mut processes): (Vec<_>, _) = (nodes.collect(), Vec::new());
        let database = delayed_postgres(postgres.socket(), LATE);
        let db = PgPoolOptions::new()
            .max_connections(10)
            .connect(&database)
            .await?;
        for _ in 0..4 {
            processes.push((
                old::keys::Process::connect("old:", &nodes, db.clone()).await,
                new::keys::Process::connect("new:", &nodes, db.clone()).await,
            ));
        }
        Ok(Self(processes))
    }

    /// The times of the calls of each version, in turns of this length. So many processes have so many tasks each.
    async fn times(
        &self,
        work: Work,
        [processes, tasks]: [usize; 2],
        millis: u64,
    ) -> Result<[Vec<Duration>; 2], Error> {
        let mut times = [Vec::new(), Vec::new()];
        for side in [0, 1, 1, 0].repeat(5) {
            let (end, mut running) = (Instant::now() + Duration::from_millis(millis), Vec::new());
            for (old, new) in self.0[..processes].iter().cycle().take(processes * tasks) {
                running.push(match side {
                    0 => tokio::spawn(old.clone().work(work, end)),
                    _ => tokio::spawn(new.clone().work(work, end)),
                });
            }
            for task in running {
                times[side].extend(task.await??);
            }
        }
        Ok(times)
    }

    async fn print_keys(&self, servers: usize) -> Result<(), Error> {
        let one = self
            .times(Work::Keys(1), [1, 1], 100)
            .await?
            .map(median_micros);
        for keys in [2, 10, 100] {
            let [old, new] = self
                .times(Work::Keys(keys), [1, 1], 100)
                .await?
                .map(median_micros);
            let (old, new) = (old / one[0], new / one[1]);
            println!(
                "| {servers} servers: time of {keys} keys, to that of one | {old:.2} | {new:.2} |"
            );
        }
        let pairs = self.times(Work::Pairs, [4, 1], 1000).await?;
        let [old, new] = pairs.each_ref().map(|times| times.len() / 10);
        println!("| {servers} servers: pairs per second, in four processes | {old} | {new} |");
        let [old, new] = pairs.map(|times| times.into_iter().max().unwrap_or_default());
        println!("| the longest of these calls | {old:.0?} | {new:.0?} |");
        Ok(())
    }

    async fn print_debits(&self) -> Result<(), Error> {
        for (tasks, accounts) in [(1, 1000), (64, 1000), (64, 1)] {
            for is_in_background in [false, true] {
                let work = Work::Debit {
                    accounts,
                    is_in_background,
                };
                let times = self.times(work, [1, tasks], 500).await?;
                // Each task is always in a call, so the rate follows from the mean time.
                let rate = |times: Vec<Duration>| {
                    let calls = u32::try_from(times.len() * tasks).unwrap_or(u32::MAX);
                    f64::from(calls) / times.iter().sum::<Duration>().as_secs_f64()
                };
                let ([old, new], release) = (
                    times.map(rate),
                    if is_in_background {
                        "background"
                    } else {
                        "confirmed"
                    },
                );
                println!(
                    "| debits per second: {tasks} tasks, {accounts} accounts, release {release} | {old:.1} | {new:.1} |"
                );
            }
        }
        Ok(())
    }
}

pub(crate) async fn measure(postgres: &Postgres) -> Result<(), Error> {
    postgres.query("CREATE TABLE accounts (id bigint PRIMARY KEY, cents bigint); INSERT INTO accounts SELECT generate_series(0, 999), 0");
    println!("\n| several keys | the commit | this version |\n|---|---|---|");
    for servers in [1, 5] {
        let fleet = Fleet::start(servers);
        let site = Site::connect(&fleet, postgres).await?;
        site.print_keys(servers).await?;
        if servers == 1 {
            site.print_debits().await?;
        }
    }
    Ok(())
}

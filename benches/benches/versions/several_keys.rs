//! Compares calls with several keys. Each answer of Redis and PostgreSQL is 0.5 ms late.

use std::time::{Duration, Instant};

use lock_tests::{Fleet, Postgres};
use sqlx::postgres::{PgPool, PgPoolOptions};

use crate::distance::{delayed, delayed_postgres};
use crate::{Error, Times, new, old, print_header, print_rounds};

const LATE: Duration = Duration::from_micros(500);

const ROUNDS: usize = 32;
const TURNS_IN_A_ROUND: usize = 8;
const CALLS_IN_A_TURN: usize = 5;

/// How many processes buy carts at the same time.
const CROWD: usize = 24;

#[derive(Clone, Copy)]
pub(crate) enum Work {
    Keys(u32),
    /// Two random accounts out of ten.
    Pairs,
    /// A hundred random items out of 2,000.
    Carts,
    Debit {
        accounts: i64,
        is_in_background: bool,
    },
}

/// A process of each version. Each has its own manager and its own connections.
type Processes = (old::keys::Process, new::keys::Process);

/// The servers, and at least four processes of each version.
struct Site {
    nodes: Vec<String>,
    db: PgPool,
    processes: Vec<Processes>,
}

impl Site {
    async fn connect(fleet: &Fleet, postgres: &Postgres) -> Result<Self, Error> {
        let nodes = fleet.servers().iter().map(|it| delayed(it.address(), LATE));
        let database = delayed_postgres(postgres.socket(), LATE);
        let db = PgPoolOptions::new()
            .max_connections(10)
            .connect(&database)
            .await?;
        let mut site = Self {
            nodes: nodes.collect(),
            db,
            processes: Vec::new(),
        };
        for first in [0, 1, 0, 1] {
            site.processes.push(site.start_processes(first).await);
        }
        Ok(site)
    }

    /// `first` is the side that connects first.
    async fn start_processes(&self, first: usize) -> Processes {
        let old = old::keys::Process::connect("old:", &self.nodes, self.db.clone());
        let new = new::keys::Process::connect("new:", &self.nodes, self.db.clone());
        if first == 0 {
            return (old.await, new.await);
        }
        let new = new.await;
        (old.await, new)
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
            for (old, new) in self.processes[..processes]
                .iter()
                .cycle()
                .take(processes * tasks)
            {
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

    /// Each round starts new processes, because two managers of the same version can differ by several percent.
    async fn print_free_keys(&self) -> Result<(), Error> {
        print_header(ROUNDS);
        for keys in [1, 2, 4, 10, 100] {
            let mut rounds = Vec::new();
            for first in [0, 1].into_iter().cycle().take(ROUNDS) {
                let processes = self.start_processes(first).await;
                rounds.push(round(&processes, Work::Keys(keys), first).await?);
            }
            let name = format!("servers: {}, keys: {keys}", self.nodes.len());
            print_rounds(&name, &rounds);
        }
        Ok(())
    }

    async fn print_pairs(&self) -> Result<(), Error> {
        let servers = self.nodes.len();
        let pairs = self.times(Work::Pairs, [4, 1], 1000).await?;
        let [old, new] = pairs.each_ref().map(|times| times.len() / 10);
        println!("| {servers} servers: pairs per second, in four processes | {old} | {new} |");
        let [old, new] = pairs.map(|times| times.into_iter().max().unwrap_or_default());
        println!("| the longest of these calls | {old:.0?} | {new:.0?} |");
        Ok(())
    }

    async fn print_carts(&mut self) -> Result<(), Error> {
        while self.processes.len() < CROWD {
            let processes = self.start_processes(self.processes.len() % 2).await;
            self.processes.push(processes);
        }

        for buyers in [2, CROWD] {
            let times = self.times(Work::Carts, [buyers, 1], 1000).await?;
            let [old, new] = times.map(|times| rate(&times, buyers));
            println!("| large carts per second, in {buyers} processes | {old:.1} | {new:.1} |");
        }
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
                let ([old, new], release) = (
                    times.map(|times| rate(&times, tasks)),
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

/// Returns the calls per second. Each task is always in a call, so that follows from the mean time.
fn rate(times: &[Duration], tasks: usize) -> f64 {
    let calls = u32::try_from(times.len() * tasks).unwrap_or(u32::MAX);
    f64::from(calls) / times.iter().sum::<Duration>().as_secs_f64()
}

/// The versions take turns, beginning with the side `first`. The first turn of each is a warm-up.
async fn round((old, new): &Processes, work: Work, first: usize) -> Result<Times, Error> {
    let mut times = Times::default();
    let sides = [first, 1 - first, 1 - first, first];
    for side in sides.into_iter().cycle().take(2 * (1 + TURNS_IN_A_ROUND)) {
        for _ in 0..CALLS_IN_A_TURN {
            times[side].push(match side {
                0 => old.time(work).await?,
                _ => new.time(work).await?,
            });
        }
    }
    Ok(times.map(|mut times| times.split_off(CALLS_IN_A_TURN)))
}

pub(crate) async fn measure(postgres: &Postgres) -> Result<(), Error> {
    postgres.query("CREATE TABLE accounts (id bigint PRIMARY KEY, cents bigint); INSERT INTO accounts SELECT generate_series(0, 999), 0");
    for servers in [1, 5] {
        let fleet = Fleet::start(servers);
        let mut site = Site::connect(&fleet, postgres).await?;
        site.print_free_keys().await?;
        println!("\n| several keys | the commit | this version |\n|---|---|---|");
        site.print_pairs().await?;
        if servers == 1 {
            site.print_debits().await?;
            site.print_carts().await?;
        }
    }
    Ok(())
}

//! Runs replicas of a service with a cron job, as processes of the `replica` program, and reads their shared journal.
//!
//! All processes run on this machine, so their times can be compared unless a test shifts one's clock with `WallClock`.

use super::{Peer, built};
use crate::fleet::Fleet;
use crate::wait::{DEADLINE, eventually};
use std::fmt;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, SystemTime};
use tempfile::TempDir;

/// How many steps a job has.
pub const STEPS: u32 = 4;

/// Returns the current Unix time.
pub fn now() -> Duration {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.expect("the clock is after 1970")
}

/// A line of the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// When the job was due, as Unix time in seconds. With `every`, it is the Unix time of the call in milliseconds.
    pub tick: u64,
    /// The name of the replica.
    pub replica: String,
    /// The event, such as `begins` or `succeeds`.
    pub what: String,
    /// The Unix time of the event.
    pub at: Duration,
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let millis = self.at.as_millis();
        let what = self.what.replace('\n', " ");
        writeln!(f, "{millis} {} {} {what}", self.tick, self.replica)
    }
}

impl Entry {
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.splitn(4, ' ');
        let mut word = || words.next();
        Some(Self {
            at: Duration::from_millis(word()?.parse().ok()?),
            tick: word()?.parse().ok()?,
            replica: word()?.to_owned(),
            what: word()?.to_owned(),
        })
    }
}

/// One run of the job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// Identifies the call that started the run. See [`Entry::tick`].
    pub tick: u64,
    /// The name of the replica.
    pub replica: String,
    /// When the replica asked for the lock.
    pub asked: Duration,
    /// When the job began.
    pub began: Duration,
    /// The number of steps that the run has completed.
    pub steps: u32,
    /// When the job succeeded.
    pub succeeded: Option<Duration>,
    /// Whether the replica reported that enough nodes stored the last-run record.
    pub is_recorded: bool,
}

/// What all replicas did, in order.
#[derive(Clone, Debug)]
pub struct Journal(pub Vec<Entry>);

/// Shows only the last 40 entries.
impl fmt::Display for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let skipped = self.0.len().saturating_sub(40);
        self.0[skipped..].iter().try_for_each(|entry| entry.fmt(f))
    }
}

impl Journal {
    /// All runs in the order in which they began, including incomplete ones.
    pub fn runs(&self) -> Vec<Run> {
        let begun = self.0.iter().filter(|entry| entry.what == "begins");
        let run = |begun: &Entry| {
            let same =
                |entry: &&Entry| (entry.tick, &entry.replica) == (begun.tick, &begun.replica);
            let of = |what: &'static str| {
                self.0
                    .iter()
                    .filter(same)
                    .filter(move |entry| entry.what == what)
            };
            Run {
                tick: begun.tick,
                replica: begun.replica.clone(),
                asked: of("asks").next().map_or(begun.at, |entry| entry.at),
                began: begun.at,
                steps: u32::try_from(of("works").count()).expect("a few steps"),
                succeeded: of("succeeds").next().map(|entry| entry.at),
                is_recorded: of("is recorded").next().is_some(),
            }
        };
        begun.map(run).collect()
    }

    /// Whether the replica has written an entry for `tick` that starts with `what`.
    pub fn has(&self, replica: &str, tick: u64, what: &str) -> bool {
        let mut entries = self.0.iter();
        entries.any(|entry| {
            (&*entry.replica, entry.tick) == (replica, tick) && entry.what.starts_with(what)
        })
    }

    /// Asserts that a successful run was repeated only for the documented reason, and returns the number of repeated
    /// runs. `period` is `None` for a job with ticks.
    ///
    /// That reason is that too few nodes stored the last-run record. The replica has then either reported the failure,
    /// or been killed or paused before it could report anything.
    #[track_caller]
    pub fn assert_documented(&self, period: Option<Duration>) -> usize {
        let runs = self.runs();
        let mut repeated = 0;
        for (position, earlier) in runs.iter().enumerate() {
            let again = runs[position + 1..].iter().find(|later| {
                let is_same = match period {
                    None => later.tick == earlier.tick,
                    // The first run may be a tenth of the period late, and the second a tenth early.
                    Some(period) => later.began < earlier.asked + period * 8 / 10,
                };
                let succeeded = earlier.succeeded;
                is_same && succeeded.is_some_and(|succeeded| later.began > succeeded)
            });
            if let Some(again) = again {
                assert!(!earlier.is_recorded, "{earlier:?}, and again {again:?}");
                repeated += 1;
            }
        }
        repeated
    }

    /// Panics if two runs were in progress at the same time.
    #[track_caller]
    pub fn assert_no_overlap(&self) {
        for pair in self.runs().windows(2) {
            let [earlier, later] = pair else { continue };
            let mut steps = self.0.iter().filter(|entry| {
                (&entry.replica, entry.tick) == (&earlier.replica, earlier.tick)
                    && ["works", "succeeds"].contains(&&*entry.what)
            });
            let late = steps.find(|entry| entry.at > later.began + Duration::from_millis(1));
            assert_eq!(late, None, "{earlier:?} continues after {later:?}");
        }
    }
}

/// Replicas of a service, and its lock nodes.
#[derive(Debug)]
pub struct Replicas {
    fleet: Fleet,
    directory: TempDir,
    arguments: Vec<String>,
    started: usize,
    running: Vec<(String, Peer)>,
}

impl Replicas {
    /// Starts this many replicas on these nodes.
    pub async fn start(fleet: Fleet, count: usize, arguments: &[&str]) -> Self {
        fleet.bootstrap().await;
        let mut replicas = Self {
            fleet,
            directory: TempDir::with_prefix("lock-tests-").expect("a temporary directory"),
            arguments: arguments.iter().copied().map(str::to_owned).collect(),
            started: 0,
            running: Vec::new(),
        };
        for _ in 0..count {
            replicas.start_another(|_| {});
        }
        replicas
    }

    /// Starts another replica and returns its name. `change` can modify the command before it runs.
    pub fn start_another(&mut self, change: impl FnOnce(&mut Command)) -> String {
        self.started += 1;
        let name = format!("r{}", self.started);
        let mut command = built(&["replica"]);
        command
            .env("LOCK_NODES", self.fleet.lock_nodes())
            .env("LOCK_ACCEPT", "no-prefix")
            // On a busy machine, a slow response must not count as an outage.
            .env("LOCK_NODE_TIMEOUT_MS", "500")
            .args(["--name", &name, "--journal"])
            .arg(self.journal_path())
            .args(&self.arguments);
        change(&mut command);
        self.running.push((name.clone(), Peer::start(command)));
        name
    }

    /// The lock nodes.
    pub fn fleet(&self) -> &Fleet {
        &self.fleet
    }

    /// The names of the running replicas.
    pub fn names(&self) -> Vec<String> {
        self.running.iter().map(|(name, _)| name.clone()).collect()
    }

    /// The process of a running replica.
    #[track_caller]
    pub fn process(&mut self, name: &str) -> &mut Peer {
        let mut running = self.running.iter_mut();
        let replica = running.find(|(running, _)| running == name);
        &mut replica.expect("the replica is running").1
    }

    /// Kills a replica.
    pub fn kill(&mut self, name: &str) {
        self.process(name).kill();
        self.running.retain(|(running, _)| running != name);
    }

    /// Sends `SIGTERM`, and waits until the replica has ended. Returns its exit code.
    pub async fn stop(&mut self, name: &str) -> Option<i32> {
        self.process(name).terminate();
        let (status, _) = self.process(name).finish().await;
        self.running.retain(|(running, _)| running != name);
        status.code()
    }

    /// Reads the journal entries written so far.
    pub fn journal(&self) -> Journal {
        let text = std::fs::read_to_string(self.journal_path()).unwrap_or_default();
        // The last line may be incomplete.
        let (whole, _) = text.rsplit_once('\n').unwrap_or_default();
        let parse = |line| Entry::parse(line).unwrap_or_else(|| panic!("no entry: {line:?}"));
        Journal(whole.lines().map(parse).collect())
    }

    /// Waits for a run that satisfies `matches`, and returns it.
    pub async fn run(&self, what: &str, matches: impl Fn(&Run) -> bool) -> Run {
        eventually(DEADLINE, what, || {
            let mut runs = self.journal().runs().into_iter();
            runs.find(&matches).ok_or_else(|| self.journal())
        })
        .await
    }

    /// Waits for a new run that has completed a step but has not yet succeeded.
    pub async fn in_the_middle(&self) -> Run {
        let from = now();
        let is_in_the_middle =
            |run: &Run| run.began > from && run.steps > 0 && run.succeeded.is_none();
        self.run("a job is in the middle", is_in_the_middle).await
    }

    fn journal_path(&self) -> PathBuf {
        self.directory.path().join("journal")
    }
}

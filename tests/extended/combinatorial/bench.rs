//! Runs many cases on several sites, and makes a case that breaks a rule as short as possible.

use super::choices::Case;
use super::exceptions::{EXCEPTIONS, excusing};
use super::history::Story;
use super::play::play;
use super::rules::{Broken, broken};
use super::site::Site;
use lock_tests::{DEADLINE, Postgres};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, mpsc};
use tokio::runtime::{Builder, Runtime};

/// Cases mostly wait, so more of them run than there are processors.
const SITES: usize = 12;

/// A site with its own runtime. The thread that watches it is not one of that runtime, because a task that spins stops tokio's timers.
struct Bench<'a> {
    postgres: &'a Postgres,
    open: Option<(Arc<Site>, Runtime)>,
}

impl Bench<'_> {
    /// The history, or why the case has not ended.
    fn play(&mut self, case: Case) -> Result<Story, String> {
        static SCHEMAS: AtomicUsize = AtomicUsize::new(0);
        let (site, runtime) = self.open.get_or_insert_with(|| {
            let runtime = Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build()
                .unwrap();
            let schema = format!("site{}", SCHEMAS.fetch_add(1, SeqCst));
            (
                Arc::new(runtime.block_on(Site::new(self.postgres, &schema))),
                runtime,
            )
        });
        let (sender, ended) = mpsc::channel();
        let playing = runtime.spawn(play(case, Arc::clone(site)));
        std::thread::spawn(move || sender.send(futures_executor::block_on(playing)).is_ok());
        let ended = ended
            .recv_timeout(DEADLINE * 4)
            .map_err(|_| "a task blocks its thread".to_owned());
        let calls = ended.and_then(|calls| calls.map_err(|panic| panic.to_string()));
        if let Some((site, runtime)) = self.open.take_if(|_| calls.is_err()) {
            drop(site);
            runtime.shutdown_background();
        }
        calls
    }

    /// The error is the first rule that the case breaks without an exception, and what has happened.
    fn judge(&mut self, case: Case, excused: &[AtomicUsize]) -> Result<Story, (Broken, String)> {
        let story = self
            .play(case)
            .map_err(|reason| (Broken::DoesNotEnd, reason))?;
        let is_excused = |rule: &Broken| {
            excusing(*rule, &story)
                .map(|it| excused[it].fetch_add(1, SeqCst))
                .is_some()
        };
        let Some(rule) = broken(&story).into_iter().find(|rule| !is_excused(rule)) else {
            return Ok(story);
        };
        let lines: Vec<_> = story
            .calls
            .iter()
            .enumerate()
            .map(|(number, call)| format!("{number}: {call}"))
            .chain([format!("{:?}", story.events)])
            .collect();
        Err((rule, lines.join("\n    ")))
    }

    fn shorten(&mut self, mut case: Case, (rule, mut story): (Broken, String)) -> (Case, String) {
        let unused: Vec<_> = EXCEPTIONS.iter().map(|_| AtomicUsize::new(0)).collect();
        let mut tried = Vec::new();
        // Each try of a case that does not end takes long.
        while let Some(simpler) = case
            .simpler()
            .find(|it| rule != Broken::DoesNotEnd && !tried.contains(it))
        {
            tried.push(simpler);
            if let Some((_, shorter)) = self
                .judge(simpler, &unused)
                .err()
                .filter(|(it, _)| *it == rule)
            {
                (case, story) = (simpler, shorter);
            }
        }
        (case, format!("{rule:?}\n    {story}"))
    }
}

/// Prints how often each exception has applied. Panics if a rule is broken.
pub(super) fn judge(cases: &[Case]) -> Vec<Story> {
    let stories = Mutex::new(Vec::new());
    let postgres = Postgres::start();
    let (next, found) = (AtomicUsize::new(0), Mutex::new(BTreeMap::new()));
    let excused: Vec<_> = EXCEPTIONS.iter().map(|_| AtomicUsize::new(0)).collect();
    let work = || {
        let mut bench = Bench {
            postgres: &postgres,
            open: None,
        };
        while let Some(case) = cases.get(next.fetch_add(1, SeqCst)) {
            match bench.judge(*case, &excused) {
                Ok(story) => stories.lock().unwrap().push(story),
                Err(finding) => {
                    let (case, story) = bench.shorten(*case, finding);
                    // At once, because a run with many faults may be ended for its time.
                    println!("LOCK_CASE='{case}' breaks {story}");
                    *found.lock().unwrap().entry(case.to_string()).or_insert(0) += 1;
                }
            }
        }
    };
    std::thread::scope(|scope| (0..SITES.min(cases.len())).for_each(|_| drop(scope.spawn(work))));
    let mut report = format!("{} cases\n", cases.len());
    for (exception, count) in EXCEPTIONS.iter().zip(excused) {
        writeln!(
            report,
            "{:5} excused by {:?}",
            count.into_inner(),
            exception.stated
        )
        .unwrap();
    }
    println!("{report}");
    let found = found.into_inner().unwrap();
    assert!(
        found.is_empty(),
        "to repeat one of these, set LOCK_CASE and run `scripts/test combinatorial::`: {found:#?}"
    );
    stories.into_inner().unwrap()
}

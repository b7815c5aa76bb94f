//! Runs many cases on several sites, and makes a case that breaks a rule as short as possible.

use super::choices::Case;
use super::exceptions::{EXCEPTIONS, excusing};
use super::history::Call;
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
    /// The calls, or why the case has not ended.
    fn play(&mut self, case: Case) -> Result<Vec<Call>, String> {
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

    /// The first rule that the case breaks without an exception, and what has happened.
    fn judge(&mut self, case: Case, excused: &[AtomicUsize]) -> Option<(Broken, String)> {
        let calls = match self.play(case) {
            Ok(calls) => calls,
            Err(reason) => return Some((Broken::DoesNotEnd, reason)),
        };
        let is_excused = |rule: &Broken| {
            excusing(*rule, case, &calls)
                .map(|it| excused[it].fetch_add(1, SeqCst))
                .is_some()
        };
        let rule = broken(case, &calls)
            .into_iter()
            .find(|rule| !is_excused(rule))?;
        let lines: Vec<_> = calls
            .iter()
            .enumerate()
            .map(|(number, call)| format!("{number}: {call}"))
            .collect();
        Some((rule, lines.join("\n    ")))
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
            if let Some((_, shorter)) = self.judge(simpler, &unused).filter(|(it, _)| *it == rule) {
                (case, story) = (simpler, shorter);
            }
        }
        (case, format!("{rule:?}\n    {story}"))
    }
}

/// Prints how often each exception has applied. Panics if a rule is broken.
pub(super) fn judge(cases: &[Case]) {
    let postgres = Postgres::start();
    let (next, found) = (AtomicUsize::new(0), Mutex::new(BTreeMap::new()));
    let excused: Vec<_> = EXCEPTIONS.iter().map(|_| AtomicUsize::new(0)).collect();
    let work = || {
        let mut bench = Bench {
            postgres: &postgres,
            open: None,
        };
        while let Some(case) = cases.get(next.fetch_add(1, SeqCst)) {
            if let Some(finding) = bench.judge(*case, &excused) {
                let (case, story) = bench.shorten(*case, finding);
                // At once, because a run with many faults may be ended for its time.
                println!("LOCK_CASE='{case}' breaks {story}");
                *found.lock().unwrap().entry(case.to_string()).or_insert(0) += 1;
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
        "to repeat one of these, set LOCK_CASE and run `scripts/test judge::`: {found:#?}"
    );
}

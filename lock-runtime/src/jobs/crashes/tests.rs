//! The runs of crashed processes are written directly to in-memory nodes. Time is paused.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lock_tests::logs;
use tokio::time::{Instant, sleep};

use crate::node::{Run, RunOutcome, RunsUpdate};
use crate::schedule::Crashes;
use crate::util::fmt::HumanDuration;
use crate::{LockManager, LockRequest, Once};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

/// A manager whose clock starts at midnight, and the seconds after that at which its job has started.
#[derive(Clone)]
struct Site {
    locks: LockManager,
    began: Instant,
    starts: &'static Mutex<Vec<u64>>,
}

impl Site {
    fn new() -> Self {
        Self {
            locks: LockManager::in_memory_at(UNIX_EPOCH + 20_000 * DAY),
            began: Instant::now(),
            starts: Box::leak(Box::default()),
        }
    }

    fn now(&self) -> SystemTime {
        self.locks.inner.context.wall_clock.now()
    }

    fn store(&self, outcome: RunOutcome, started: SystemTime) {
        let run = Run {
            owner: self.locks.inner.context.new_owner().unwrap(),
            tick: Some(1),
            due: None,
            started,
            age: Duration::ZERO,
            duration: None,
            outcome,
        };
        let quorum = &self.locks.inner.quorum;
        let update = RunsUpdate {
            run: Some(run),
            ttl: DAY,
            ..RunsUpdate::default()
        };
        quorum.update_runs(&"job".into(), &update, ());
    }

    fn crash(&self, times: usize) {
        for _ in 0..times {
            self.store(RunOutcome::Running, self.now());
        }
    }

    fn daily(&self) -> LockRequest<Once> {
        self.locks.lock("job").every(DAY)
    }

    fn cron(&self, expression: &str) -> LockRequest<Once> {
        self.locks.lock("job").cron(expression)
    }

    /// Starts a replica that makes one attempt.
    fn repeat(&self, job: LockRequest<Once>) {
        let Self { began, starts, .. } = *self;
        let body = async move |_| starts.lock().unwrap().push(began.elapsed().as_secs());
        tokio::spawn(self.locks.repeat(move || job.clone().run(body)).attempts(1));
    }

    async fn starts_after(&self, time: Duration) -> Vec<u64> {
        sleep(time).await;
        self.starts.lock().unwrap().clone()
    }

    /// The delay after the latest stored run, in whole seconds. It is `shortest`, or up to half as long again.
    async fn delay(&self, shortest: u64) -> u64 {
        sleep(Duration::ZERO).await;
        let runs = self
            .locks
            .inner
            .quorum
            .runs_of_majority(&"job".into())
            .await;
        let runs = runs.unwrap();
        let crashes = Crashes::find(&runs, None, None, runs[0].started);
        let delay = crashes.map_or_default(|it| it.left).as_secs();
        assert!((shortest..=shortest * 3 / 2).contains(&delay), "{delay}");
        delay
    }

    async fn row(&self) -> String {
        self.locks.list("job", 1).await.unwrap().to_string()
    }
}

/// Other tests can log in this process, so only the lines of the job with this `name` count.
fn logged(name: &str, text: &str) -> Vec<String> {
    let log = logs::captured();
    let lines = log
        .lines()
        .filter(|line| line.contains(name) && line.contains(text));
    lines.map(str::to_owned).collect()
}

#[tokio::test(start_paused = true)]
async fn the_delay_begins_with_the_third_crash_and_grows_twice() {
    for (crashes, shortest) in [(1, 0), (2, 0), (3, 60), (4, 240), (5, 960), (12, 960)] {
        for is_cron in [false, true] {
            let site = Site::new();
            site.crash(crashes);
            let start = site.delay(shortest).await;
            for _replica in 0..100 {
                let job = is_cron.then(|| site.cron("@daily"));
                site.repeat(job.unwrap_or_else(|| site.daily()));
            }
            assert_eq!(site.starts_after(HOUR).await, [start], "{crashes}");
            site.locks.shutdown(SECOND).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_that_one_crash_has_killed_do_not_start_together_again() {
    let mut starts = BTreeSet::new();
    for _job in 0..20 {
        let site = Site::new();
        site.crash(5);
        site.repeat(site.daily());
        starts.extend(site.starts_after(HOUR).await);
        site.locks.shutdown(SECOND).await;
    }
    assert!(starts.len() > 10, "{starts:?}");
}

#[tokio::test(start_paused = true)]
async fn the_delay_counts_from_the_latest_start_and_is_logged_once_and_listed() {
    logs::capture_shared();
    let site = Site::new();
    site.crash(4);
    let delay = site.delay(240).await;
    let left_after = |seconds| HumanDuration(Duration::from_secs(delay - seconds));
    sleep(MINUTE).await;

    // The other job makes the closure call this one every second.
    let (delayed, frequent) = (site.daily(), site.locks.lock("other").every(SECOND));
    let Site { began, starts, .. } = site;
    tokio::spawn(site.locks.repeat(move || {
        let (delayed, frequent) = (delayed.clone().name("listed-job"), frequent.clone());
        async move {
            let body = async |_| starts.lock().unwrap().push(began.elapsed().as_secs());
            drop(delayed.run(body).await);
            drop(frequent.run(async |_| ()).await);
        }
    }));
    sleep(MINUTE).await;
    let row = site.row().await;
    let listed = format!("`repeat` may run it again in {}", left_after(120));
    assert!(row.contains(&listed), "{row}");

    assert_eq!(site.starts_after(5 * MINUTE).await, [delay]);
    let [line] = &logged("listed-job", "ERROR")[..] else {
        panic!("{}", logs::captured())
    };
    let logged_delay = format!("delay={}", left_after(60));
    for part in ["job is delayed", "runs=4", &logged_delay] {
        assert!(line.contains(part), "{line}");
    }
    assert!(!site.row().await.contains("delayed"));
}

#[tokio::test(start_paused = true)]
async fn a_run_with_an_end_or_a_later_success_starts_a_new_count() {
    let site = Site::new();
    site.crash(3);
    site.store(RunOutcome::Failed, site.now());
    site.crash(2);
    site.repeat(site.daily());
    assert_eq!(site.starts_after(SECOND).await, [0]);

    // The success has lost both of its writes, or only that of its end.
    for has_start in [false, true] {
        let site = Site::new();
        let every_second = || site.locks.lock("job").every(SECOND);
        every_second().run(async |_| ()).await.unwrap();
        let mut success = site.locks.inspect("job").await.unwrap().runs.remove(0);
        success.outcome = RunOutcome::Running;

        sleep(2 * SECOND).await;
        let mut runs = ["a", "b", "c"].map(|id| {
            let started = success.started + SECOND - 2 * SECOND * u32::from(!has_start);
            let owner = crate::token::LockOwner(id.repeat(32).as_bytes().into());
            Run {
                owner,
                started,
                ..success.clone()
            }
            .line()
        });
        if has_start {
            runs[1] = success.line();
        }
        for node in site.locks.inner.quorum.nodes() {
            let (value, deadline) = (runs.join("\n"), site.locks.inner.quorum.long_deadline());
            let put = node.clone().put(
                "{job}:lock-runs".into(),
                value.as_bytes().into(),
                DAY,
                deadline,
            );
            put.await.unwrap();
        }

        site.repeat(every_second());
        assert_eq!(site.starts_after(SECOND / 2).await, [2], "{has_start}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_wrong_clock_neither_extends_the_delay_nor_hides_later_crashes() {
    let site = Site::new();
    for _ in 0..3 {
        site.store(RunOutcome::Running, site.now() + DAY);
    }
    let delay = site.delay(60).await;
    site.repeat(site.daily());
    assert_eq!(site.starts_after(HOUR).await, [delay]);

    let site = Site::new();
    site.store(RunOutcome::Failed, site.now() + DAY);
    site.crash(3);
    let delay = site.delay(60).await;
    site.repeat(site.daily());
    assert_eq!(site.starts_after(HOUR).await, [delay]);
}

#[tokio::test(start_paused = true)]
async fn a_request_lifts_one_delay_of_a_cron_job() {
    for (is_cron, crashes_again) in [(true, false), (true, true), (false, false)] {
        let site = Site::new();
        site.crash(5);
        let job = is_cron.then(|| site.cron("@daily"));
        site.repeat(job.unwrap_or_else(|| site.daily()));
        sleep(10 * SECOND).await;

        let other = site.locks.lock("job").acquire().await.unwrap();
        site.locks.request_run("job").await.unwrap();
        if crashes_again {
            site.store(RunOutcome::Running, site.now() + SECOND / 10);
            sleep(SECOND / 5).await;
        }
        if is_cron {
            assert_eq!(site.row().await.contains("delayed"), crashes_again);
        } else {
            // This replica calls its job while the request is known.
            site.repeat(site.daily());
        }
        let start = match (is_cron, crashes_again) {
            (true, false) => 10,
            (true, true) => 10 + site.delay(960).await,
            (false, _) => site.delay(960).await,
        };
        drop(other);
        let starts = site.starts_after(HOUR).await;
        assert_eq!(starts, [start], "{is_cron} {crashes_again}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_due_time_whose_window_closes_meanwhile_is_logged() {
    logs::capture_shared();
    let site = Site::new();
    site.crash(5);
    site.repeat(site.cron("@daily").catch_up(5 * MINUTE).name("missed-job"));
    assert_eq!(site.starts_after(6 * MINUTE).await, [0; 0]);
    assert_eq!(logged("missed-job", "job missed a due time").len(), 1);
    assert_eq!(site.starts_after(DAY).await, [DAY.as_secs()]);
    site.locks.shutdown(SECOND).await;

    let site = Site::new();
    site.crash(5);
    let delay = site.delay(960).await;
    site.repeat(site.cron("*/5 * * * *").name("missed-job"));
    assert_eq!(site.starts_after(15 * MINUTE + SECOND).await, [0; 0]);
    assert_eq!(logged("missed-job", "job missed a due time").len(), 1 + 3);
    assert_eq!(site.starts_after(10 * MINUTE).await[0], delay);
}

#[tokio::test(start_paused = true)]
async fn a_call_outside_repeat_is_not_delayed() {
    let site = Site::new();
    site.crash(5);
    site.daily().run(async |_| ()).await.unwrap();
    assert_eq!(site.began.elapsed(), Duration::ZERO);
}

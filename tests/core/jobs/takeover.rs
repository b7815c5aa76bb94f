//! After a failed run, another replica gets the next attempt, because the fault may be in the failing replica.

use super::support::*;
use lock_runtime::{LockRequest, Once};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::{spawn, time::sleep};

type Runs = Arc<Mutex<String>>;
type Schedule = fn(LockRequest) -> LockRequest<Once>;

const SCHEDULES: [Schedule; 3] = [
    |lock| lock.every(MINUTE),
    |lock| lock.cron("* * * * *"),
    |lock| lock.cron("* * * * *").catch_up(SECOND * 10),
];

#[derive(Clone, Copy, Debug)]
enum Ending {
    Hangs,
    FailsLate,
    PanicsLate,
    Succeeds,
}

const FAILURES: [Ending; 3] = [Ending::Hangs, Ending::FailsLate, Ending::PanicsLate];

/// Records `+` for a healthy run and `-` for a failing one.
async fn body(runs: Runs, ending: Ending) -> Result<(), ()> {
    if let Ending::Succeeds = ending {
        runs.lock().unwrap().push('+');
        return Ok(());
    }
    runs.lock().unwrap().push('-');
    sleep(SECOND * 90).await;
    match ending {
        Ending::Hangs => std::future::pending().await,
        Ending::PanicsLate => std::panic::resume_unwind(Box::new("by the test")),
        _ => Err(()),
    }
}

/// The healthy replica needs `latency` for each call, as it does on a network.
fn start_replica(key: &str, schedule: Schedule, ending: Ending, runs: &Runs, latency: Duration) {
    let (locks, runs) = (pod(), Arc::clone(runs));
    let job = schedule(locks.lock(key).max_hold(MINUTE * 2));
    spawn(locks.repeat(move || {
        let (job, runs) = (job.clone(), Arc::clone(&runs));
        async move {
            if !latency.is_zero() {
                sleep(latency).await;
            }
            job.run(|_| body(runs, ending)).await
        }
    }));
}

/// The runs of 30 periods, for each schedule and each kind of failure.
async fn runs_with(healthy: usize) -> Vec<(String, String)> {
    let mut cases = Vec::new();
    for (number, schedule) in SCHEDULES.into_iter().enumerate() {
        for ending in FAILURES {
            let (key, runs) = (format!("{number} {ending:?}"), Runs::default());
            start_replica(&key, schedule, ending, &runs, Duration::ZERO);
            for _ in 0..healthy {
                start_replica(&key, schedule, Ending::Succeeds, &runs, SECOND / 500);
            }
            cases.push((key, runs));
        }
    }
    sleep(MINUTE * 30).await;
    let read = |(key, runs): (String, Runs)| (key, runs.lock().unwrap().clone());
    cases.into_iter().map(read).collect()
}

#[tokio::test(start_paused = true)]
async fn a_failing_replica_never_runs_twice_in_a_row() {
    for (case, runs) in runs_with(2).await {
        assert!(runs.starts_with("-+"), "{case}: {runs}");
        assert!(!runs.contains("--"), "{case}: {runs}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lone_replica_keeps_trying() {
    for (case, runs) in runs_with(0).await {
        assert!(runs.len() >= 10, "{case}: {runs}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_lost_its_lock_lets_a_standby_go_first() {
    let locks = pod();
    let (begun, mut terms) = tokio::sync::mpsc::unbounded_channel();
    spawn(locks.lead("leader").ttl(SECOND * 3).run(move |term| {
        begun.send(term).unwrap();
        std::future::pending::<()>()
    }));
    let term = terms.recv().await.unwrap();
    let _forced = pod().force_release("leader").await.unwrap();
    term.lease().lost().await;
    // A standby that polls looks at the lock every 200 ms at the latest.
    sleep(SECOND / 5).await;
    let standby = pod().lock("leader").acquire().await;
    drop(standby.unwrap());
    assert!(terms.recv().await.is_some(), "a lone leader comes back");
}

//! `lead(…).restart()`: a replica stands by again after its task has failed.

use super::TTL;
use super::support::*;
use lock_runtime::{LockError, LockManager, RestartingLead, Term};
use lock_tests::{DEADLINE, Fleet, eventually, logs};
use std::assert_matches;
use std::future::{Ready, pending, ready};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::spawn;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

const FAILED: &str = "the task of the leader failed";
const ENDED: &str = "no longer stands by";

fn leader(locks: &LockManager) -> RestartingLead {
    let leader = locks.lead("outbox:secret").restart();
    leader.name("outbox").ttl(TTL)
}

#[derive(Default)]
struct Database {
    is_down: watch::Sender<bool>,
    /// The fencing token of each term.
    terms: Mutex<Vec<u64>>,
    /// The token of the term that works now.
    working: watch::Sender<Option<u64>>,
}

impl Database {
    async fn relay(&self, term: Term) -> Result<(), &'static str> {
        self.terms.lock().expect("no panic").push(term.fence());
        let mut is_down = self.is_down.subscribe();
        if !*is_down.borrow() {
            assert_eq!(self.working.send_replace(Some(term.fence())), None);
            drop(is_down.wait_for(|is_down| *is_down).await);
            self.working.send_replace(None);
        }
        Err("no database")
    }

    async fn works_within(&self, time: Duration) -> u64 {
        let mut working = self.working.subscribe();
        let fence = timeout(time, working.wait_for(Option::is_some)).await;
        fence.expect("in time").expect("a sender").expect("a term")
    }

    fn terms(&self) -> Vec<u64> {
        self.terms.lock().expect("no panic").clone()
    }
}

#[tokio::test(start_paused = true)]
async fn it_works_within_ten_seconds_after_an_outage_of_a_minute() {
    for replicas in 1..=3 {
        let database = Arc::new(Database::default());
        let pods: Vec<_> = (0..replicas).map(|_| pod()).collect();
        for locks in &pods {
            spawn(leader(locks).run_with(database.clone(), Database::relay));
        }
        let mut before = database.works_within(SECOND * 10).await;
        // The database returns at each phase of the pause.
        for longer in 0..25 {
            database.is_down.send_replace(true);
            sleep(MINUTE + SECOND * longer / 4).await;
            database.is_down.send_replace(false);
            let after = database.works_within(SECOND * 10).await;
            assert!(after > before);
            before = after;
        }
        assert!(database.terms().is_sorted_by(|a, b| a < b));
        // All at once, because a cancelled term still counts as working.
        futures_util::future::join_all(pods.iter().map(|locks| locks.shutdown(SECOND))).await;
    }
}

#[tokio::test]
async fn two_replicas_on_real_servers_outlast_an_outage_of_their_database() {
    let (fleet, database) = (Fleet::start(3), Arc::new(Database::default()));
    let replicas = [fleet.patient_manager().await, fleet.patient_manager().await]
        .map(|locks| spawn(leader(&locks).run_with(database.clone(), Database::relay)));
    let before = database.works_within(DEADLINE).await;
    database.is_down.send_replace(true);
    eventually(DEADLINE, "more failures than replicas", || {
        database.terms().len() > 2
    })
    .await;
    database.is_down.send_replace(false);
    assert!(database.works_within(DEADLINE).await > before);
    assert!(database.terms().is_sorted_by(|a, b| a < b));
    assert!(replicas.iter().all(|replica| !replica.is_finished()));
}

#[tokio::test(start_paused = true)]
async fn the_pause_grows_to_a_limit_and_is_short_again_after_a_long_term() {
    let mut terms = [0, 0, 0, 0, 0, 30, 60, 0].into_iter();
    let (mut ended, mut pauses) = (Instant::now(), Vec::new());
    let run = leader(&pod()).run(|_| {
        pauses.push(ended.elapsed().as_millis() / 100);
        let lasts = terms.next().map(Duration::from_secs);
        ended = Instant::now() + lasts.unwrap_or_default();
        async move {
            let Some(lasts) = lasts else { return Ok(7) };
            sleep(lasts).await;
            Err("no database")
        }
    });
    assert_matches!(run.await, Ok(7));
    assert_eq!(pauses, [0, 5, 10, 20, 40, 50, 50, 5, 10]);
}

#[tokio::test(start_paused = true)]
async fn the_lock_is_free_in_a_pause_and_a_shutdown_ends_the_pause() {
    let locks = pod();
    let run = spawn(leader(&locks).run(|_| ready(Err::<(), _>("no database"))));
    sleep(SECOND * 9).await;
    let lease = pod().lock("outbox:secret").ttl(TTL).acquire().await;
    drop(lease.expect("the lock is free"));
    let began = Instant::now();
    locks.shutdown(MINUTE).await;
    assert_matches!(run.await, Ok(Err(LockError::ShuttingDown { .. })));
    assert!(began.elapsed() < SECOND);
}

#[tokio::test(start_paused = true)]
async fn errors_and_panics_are_logged_without_keys() {
    logs::capture();
    let other = LockManager::unavailable().lock("account:secret").ttl(TTL);
    let outage = other.acquire().await.expect_err("an outage");
    let mut terms = 0;
    let run = leader(&pod()).run(|_| {
        terms += 1;
        assert!(terms != 1, "in the closure of outbox:secret");
        let (term, outage) = (terms, outage.clone());
        async move {
            assert!(term != 2, "in the task: {outage}");
            match term {
                3 => Err(anyhow::Error::new(outage).context("cannot relay")),
                4 => Err(anyhow::anyhow!("as Debug: {outage:?}")),
                _ => Ok(()),
            }
        }
    });
    run.await.expect("the last term succeeds");
    let lines = logged(FAILED);
    let errors = ["in the closure", "in the task", "cannot relay", "as Debug"];
    assert_eq!(lines.len(), errors.len());
    for (line, error) in lines.iter().zip(errors) {
        assert!(line.starts_with("ERROR") && line.contains(error), "{line}");
        assert!(line.contains("name=\"outbox\""), "{line}");
        assert!(!line.contains("secret"), "{line}");
    }
    assert_eq!(logged(ENDED).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_graceful_task_that_fails_in_a_shutdown_is_logged_and_not_restarted() {
    logs::capture();
    let locks = pod();
    let run = spawn(leader(&locks).graceful().run(|term| async move {
        term.shutting_down().await;
        work().await;
        Err::<(), _>("cannot flush")
    }));
    sleep(MINUTE).await;
    locks.shutdown(MINUTE).await;
    assert_eq!(logged("cannot flush").len(), 1);
    assert_matches!(run.await, Ok(Err(LockError::ShuttingDown { .. })));
    assert_eq!(begun().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn invalid_settings_are_not_retried() {
    let leader = pod().lead("outbox").ttl(Duration::ZERO);
    let run = leader.restart().run(|_| work());
    assert_matches!(run.await, Err(LockError::InvalidTtl { .. }));
}

#[tokio::test(start_paused = true)]
async fn without_restart_the_end_of_a_task_is_logged_except_in_a_shutdown() {
    logs::capture();
    let locks = pod();
    let leader = locks.lead("outbox").ttl(TTL);
    let failed = leader.clone().run(|_| ready(Err::<(), _>(1))).await;
    assert_matches!(failed, Ok(Err(1)));
    let panics = leader
        .clone()
        .run(|_| -> Ready<()> { panic!("by the test") });
    assert!(spawn(panics).await.is_err_and(|error| error.is_panic()));
    let graceful = leader.graceful();
    let graceful = spawn(graceful.run(|term| async move { term.shutting_down().await }));
    sleep(MINUTE).await;
    locks.shutdown(MINUTE).await;
    assert_matches!(graceful.await, Ok(Ok(())));
    let lines = logged(ENDED);
    assert_matches!(&lines[..], [one, two] if one.contains("returned") && two.contains("panicked"), "{lines:?}");
}

#[tokio::test(start_paused = true)]
async fn the_metrics_show_the_leader_and_its_failures() {
    lock_tests::require_own_process();
    let metrics = metrics_exporter_prometheus::PrometheusBuilder::new()
        .install_recorder()
        .expect("the first one");
    let assert_shows = |leaders: u32, failures: u32| {
        let page = metrics.render();
        for line in [
            format!("lock_leaders{{name=\"outbox\"}} {leaders}\n"),
            format!("lock_leader_failures_total{{name=\"outbox\"}} {failures}\n"),
        ] {
            assert!(page.contains(&line), "{line}{page}");
        }
    };
    spawn(leader(&LockManager::unavailable()).run(|_| work()));
    sleep(MINUTE).await;
    assert_shows(0, 0);
    PANICS.set(2);
    let run = spawn(leader(&pod()).run(|_| async {
        work().await;
        pending::<()>().await;
    }));
    sleep(MINUTE).await;
    assert_shows(1, 2);
    run.abort();
    run.await.expect_err("it is aborted");
    assert_shows(0, 2);
}

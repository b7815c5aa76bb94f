//! An operator's pause stops the holder of a lock, and keeps the lock busy.

use super::recent_runs::{assert_outcomes, listable};
use lock_runtime::admin::{LockStatus, RunOutcome};
use lock_runtime::{LockError, LockManager, OnLost};
use lock_tests::{DEADLINE, Fleet, eventually, logs};
use std::assert_matches;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(30);
const MAX_TTL: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const PAUSE: &str = "forced:paused";

/// Counts the bodies that have started, and those that are running.
#[derive(Default)]
struct Bodies {
    started: AtomicUsize,
    running: AtomicUsize,
}

impl Bodies {
    async fn hang(self: Arc<Self>) {
        self.started.fetch_add(1, SeqCst);
        assert_eq!(self.running.fetch_add(1, SeqCst), 0, "two bodies overlap");
        let _running = std::mem::DropGuard::new(self, |it| _ = it.running.fetch_sub(1, SeqCst));
        pending::<()>().await;
    }

    fn counts(&self) -> (usize, usize) {
        (self.started.load(SeqCst), self.running.load(SeqCst))
    }
}

/// Starts a job with one attempt, or a leader. Both hang under the key `job`.
fn start(locks: &LockManager, is_leader: bool, ttl: Duration, bodies: &Arc<Bodies>) {
    let bodies = bodies.clone();
    if is_leader {
        tokio::spawn(
            locks
                .lead("job")
                .ttl(ttl)
                .run(move |_| bodies.clone().hang()),
        );
    } else {
        let job = locks.lock("job").ttl(ttl).every(24 * HOUR);
        let call = move || {
            let bodies = bodies.clone();
            job.clone().run(|_| bodies.hang())
        };
        tokio::spawn(locks.repeat(call).attempts(1).into_future());
    }
}

fn assert_no_false_alarm() {
    let log = logs::captured();
    for alarm in [
        "vanished",
        "job failed",
        "expired without a release",
        "same holder",
        "not confirmed",
        "not known",
    ] {
        assert!(!log.contains(alarm), "{log}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lone_replica_runs_its_job_again_after_each_pause() {
    logs::capture();
    let (locks, bodies) = (LockManager::in_memory(), Arc::default());
    start(&locks, false, TTL, &bodies);
    for round in 1..=3 {
        sleep(2 * SECOND).await;
        assert_eq!(bodies.counts(), (round, 1));
        locks.pause("job", HOUR).await.unwrap();
        sleep(HOUR / 2).await;
        assert_eq!(bodies.counts(), (round, 0));

        let resumed = locks.resume("job").await.unwrap();
        assert_eq!(resumed.remaining, Some(MAX_TTL));
        sleep(59 * SECOND).await;
        assert_eq!(bodies.counts(), (round, 0));
    }

    assert_outcomes(&locks, &[RunOutcome::Stopped; 3]).await;
    let line = "job stopped, because an operator has paused it";
    assert_eq!(logs::captured().matches(line).count(), 3);
    assert_no_false_alarm();
}

#[tokio::test(start_paused = true)]
async fn a_pause_outlasts_any_lease_and_only_resume_shortens_it() {
    let locks = LockManager::in_memory();
    let paused_for = async |time| locks.pause("k", time).await.unwrap().remaining;
    assert_eq!(paused_for(HOUR).await, Some(HOUR));
    let busy = locks.lock("k").acquire().await.unwrap_err();
    assert_matches!(
        busy,
        LockError::Busy {
            is_paused: true,
            retry_after: HOUR,
            ..
        }
    );
    assert!(busy.to_string().contains("paused by an operator"), "{busy}");
    let shown = locks.list("k", 9).await.unwrap().to_string();
    assert!(shown.contains("paused  1h"), "{shown}");

    assert_eq!(paused_for(Duration::ZERO).await, Some(HOUR));
    sleep(HOUR + SECOND).await;
    assert_eq!(paused_for(Duration::ZERO).await, Some(MAX_TTL));
    sleep(TTL).await;
    let resumed = locks.resume("k").await.unwrap();
    assert_eq!(resumed.remaining, Some(TTL), "it never lengthens a pause");
    let began = Instant::now();
    let _lease = locks.lock("k").wait(HOUR).acquire().await.unwrap();
    assert!((TTL..TTL + 2 * SECOND).contains(&began.elapsed()));

    assert_eq!(paused_for(720 * HOUR).await, Some(720 * HOUR));
    let too_long = locks.pause("k", 721 * HOUR).await;
    assert_matches!(too_long, Err(LockError::InvalidCall { .. }));
    let without_redis = LockManager::builder().node("none").prefix("").build();
    let refused = without_redis.unwrap().pause("k", HOUR).await;
    assert_matches!(refused, Err(LockError::InvalidCall { .. }));
}

#[tokio::test]
async fn resume_only_shortens_a_pause() {
    let fleet = Fleet::start(1);
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    server.command::<()>(&["SET", "other", "forced:someone", "EX", "7200"]);
    for key in ["other", "free"] {
        assert_eq!(locks.resume(key).await.unwrap().remaining, None);
    }
    assert!(server.pttl("other") > 3_600_000 && server.keys("free").is_empty());

    server.command::<u8>(&["LPUSH", "list", "data"]);
    locks.pause("list", HOUR).await.unwrap_err();
    assert_eq!(server.command::<u8>(&["LLEN", "list"]), 1);

    // A pause must work on a full server, because the harmful job may have filled it.
    let _held = locks.lock("k").acquire().await.unwrap();
    server.command::<()>(&["CONFIG", "SET", "maxmemory", "1"]);
    locks.pause("k", HOUR).await.unwrap();
    assert!(server.pttl("k") > 3_000_000);
    locks.resume("k").await.unwrap();
    assert_eq!(fleet.values("k"), [Some(PAUSE.to_owned())]);
    assert!((1..=60_000).contains(&server.pttl("k")));
}

/// No renewal comes between the pause and the release.
#[tokio::test]
async fn a_body_that_ends_during_a_pause_leaves_the_pause_and_its_success() {
    logs::capture();
    let fleet = Fleet::start(3);
    for locks in [fleet.patient_manager().await, LockManager::in_memory()] {
        let pause = async |key| drop(locks.pause(key, HOUR).await.unwrap());
        let lock = |key| locks.lock(key).ttl(MAX_TTL);
        lock("plain").run(|_| pause("plain")).await.unwrap();
        lock("job").tick(1).run(|_| pause("job")).await.unwrap();
        let remembered = lock("result").remember(HOUR).stop_on_cancel();
        let paid = remembered.run(async |_| {
            pause("result").await;
            Ok::<_, ()>(7)
        });
        assert!(paid.await.unwrap().unwrap().is_fresh);

        for key in ["plain", "job", "result"] {
            let lock = locks.inspect(key).await.unwrap();
            assert_matches!(lock.status(), LockStatus::Paused { .. });
            assert_eq!(
                (lock.last_run.is_some(), lock.result.is_some()),
                (key == "job", key == "result")
            );
        }
        locks.shutdown(DEADLINE).await;
        assert_eq!(
            (locks.stats().lost, locks.stats().releases_unconfirmed),
            (0, 0)
        );
    }
    assert_no_false_alarm();
}

#[tokio::test]
async fn a_pause_stops_a_job_that_does_not_need_redis() {
    let (fleet, db) = (Fleet::start(1), crate::transactions::sqlite().await);
    let locks = fleet.patient_manager().await;
    let job = locks.lock("job").ttl(TTL).tick(1).redis_is_optional();
    let operator = locks.clone();
    let ran = job.transaction(&db).run(|_, lease| {
        Box::pin(async move {
            operator.pause("job", HOUR).await.unwrap();
            lease.extend().await.unwrap_err();
            assert!(lease.is_lost());
            pending::<Result<(), ()>>().await
        })
    });
    let error = ran.await.unwrap_err();
    assert!(
        error.to_string().contains("an operator has paused it"),
        "{error}"
    );
}

#[tokio::test]
async fn a_pause_needs_a_majority_and_is_shown_on_a_minority() {
    let fleet = Fleet::start(5);
    let locks = fleet.patient_manager().await;
    let [first, second, third, ..] = fleet.servers() else {
        unreachable!()
    };
    first.kill();
    second.kill();
    let missed = locks.pause("k", HOUR).await.unwrap().failed_nodes;
    let missed: Vec<_> = missed.iter().map(|it| it.node.to_string()).collect();
    assert_eq!(missed, [first.name(), second.name()]);

    third.kill();
    let error = locks.pause("minority", HOUR).await.unwrap_err();
    assert!(error.is_outage() && error.votes().len() == 3, "{error}");
    let shown = locks.inspect("minority").await.unwrap().to_string();
    assert!(shown.contains("paused on only 2 of 5 nodes"), "{shown}");
    assert!(locks.resume("minority").await.unwrap_err().is_outage());
    assert!(fleet.servers()[4].pttl("minority") <= 60_000);
}

#[tokio::test]
async fn a_pause_on_a_minority_holds_nothing_and_is_never_copied() {
    let fleet = listable(3);
    let locks = fleet.patient_manager().await;
    fleet.servers()[0].command::<()>(&["SET", "k", PAUSE, "EX", "7200"]);
    let listed = locks.list("k", 9).await.unwrap().to_string();
    assert!(
        listed.contains("free") && listed.contains("paused on only 1 of 3"),
        "{listed}"
    );

    assert!(locks.force_release("k").await.unwrap().is_complete());
    assert_eq!(fleet.values("k"), [Some(PAUSE.to_owned()), None, None]);

    let lease = locks.lock("k").acquire().await.unwrap();
    lease.extend().await.unwrap();
    let busy = fleet.patient_manager().await.lock("k").acquire().await;
    assert_matches!(
        busy,
        Err(LockError::Busy {
            is_paused: false,
            ..
        })
    );

    locks.resume("k").await.unwrap();
    assert!(fleet.servers()[0].pttl("k") <= 60_000);
}

#[tokio::test]
async fn a_pause_outlasts_a_lease_that_is_longer_than_the_operators_max_ttl() {
    let fleet = Fleet::start(1);
    let service = fleet
        .builder()
        .max_ttl(HOUR)
        .node_timeout(10 * SECOND)
        .build()
        .unwrap();
    let _lease = service.lock("k").ttl(HOUR).acquire().await.unwrap();
    let pause = fleet.patient_manager().await.pause("k", SECOND).await;
    assert!(pause.unwrap().remaining > Some(HOUR / 2));
}

#[tokio::test]
async fn a_paused_key_cannot_be_taken_released_or_cleared() {
    let (fleet, db) = (Fleet::start(1), crate::transactions::sqlite().await);
    let locks = fleet.patient_manager().await;
    let job = |tick| {
        let job = locks.lock("job").ttl(TTL).tick(tick).redis_is_optional();
        job.transaction(&db)
            .run(|_, _| Box::pin(async { Ok::<_, ()>(()) }))
    };
    job(1).await.unwrap().unwrap();
    locks.pause("job", HOUR).await.unwrap();

    let released = locks.force_release("job").await.unwrap();
    assert!(
        !released.was_free() && released.to_string().starts_with("job: paused"),
        "{released}"
    );
    let operator = locks.with_database(&db);
    for error in [
        job(2).await.unwrap_err(),
        locks.lock_all(["a", "job"]).acquire().await.unwrap_err(),
        locks.clear_last_run("job").await.unwrap_err(),
        operator.clear_last_run("job").await.unwrap_err(),
    ] {
        assert_matches!(
            error,
            LockError::Busy {
                is_paused: true,
                ..
            }
        );
    }
    assert!(operator.inspect("job").await.unwrap().receipt.is_some());

    let permit = || locks.lock("job").permits(2).acquire();
    let _only = permit().await.unwrap();
    assert!(permit().await.unwrap_err().is_busy());
}

#[tokio::test(start_paused = true)]
async fn a_job_inside_a_leader_and_another_lock_stops_when_any_of_them_is_paused() {
    for key in ["leader", "outer", "job"] {
        let (locks, bodies) = (LockManager::in_memory(), Arc::<Bodies>::default());
        let (outer, job) = (
            locks.lock("outer").ttl(TTL),
            locks.lock("job").ttl(TTL).tick(1),
        );
        let counted = bodies.clone();
        tokio::spawn(locks.lead("leader").ttl(TTL).run(move |_| {
            let (outer, job, bodies) = (outer.clone(), job.clone(), counted.clone());
            async move {
                drop(outer.run(|_| job.run(|_| bodies.hang())).await);
                pending::<()>().await;
            }
        }));
        sleep(SECOND).await;
        assert_eq!(bodies.counts(), (1, 1));

        locks.pause(key, HOUR).await.unwrap();
        sleep(TTL).await;
        assert_eq!(bodies.counts(), (1, 0), "{key}");
        assert_outcomes(&locks, &[RunOutcome::Stopped]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_pause_of_a_function_that_continues_does_not_excuse_a_failing_job() {
    logs::capture();
    let locks = LockManager::in_memory();
    let outer = locks.lock("outer").ttl(TTL).on_lost(OnLost::Continue);
    let job = locks.lock("job").ttl(TTL).every(HOUR);
    let (operator, runs) = (locks.clone(), Arc::new(AtomicUsize::new(0)));
    let counted = runs.clone();
    tokio::spawn(outer.run(async move |lease| {
        operator.pause("outer", HOUR).await.unwrap();
        lease.lost().await;
        let call = move || {
            let runs = counted.clone();
            let call = job
                .clone()
                .run(async move |_| Err::<(), _>(runs.fetch_add(1, SeqCst)));
            async { call.await.map_err(|_| 0_usize)? }
        };
        operator.repeat(call).await
    }));

    sleep(2 * MAX_TTL).await;
    assert_eq!(runs.load(SeqCst), 1);
    assert!(logs::captured().contains("job failed"));
    assert_outcomes(&locks, &[RunOutcome::Failed]).await;
}

#[tokio::test(start_paused = true)]
async fn a_standby_sleeps_through_a_pause() {
    for is_leader in [false, true] {
        let (locks, bodies) = (LockManager::in_memory(), Arc::default());
        locks.pause("job", HOUR).await.unwrap();
        start(&locks, is_leader, TTL, &bodies);
        sleep(HOUR.saturating_sub(SECOND)).await;
        assert_eq!(bodies.counts(), (0, 0));
        assert!(locks.stats().busy <= 61, "{:?}", locks.stats());
        sleep(2 * SECOND).await;
        assert_eq!(bodies.counts(), (1, 1));
    }
}

/// Each node has the pause once, so one round has it on the node that the standby watches.
#[tokio::test]
async fn a_pause_that_is_left_on_one_node_does_not_slow_a_failover() {
    let fleet = Fleet::start(3);
    for server in fleet.servers() {
        server.command::<()>(&["SET", "job", PAUSE, "EX", "59"]);
        let holder = fleet.patient_manager().await;
        let lease = holder.lock("job").ttl(MAX_TTL).wait(DEADLINE).acquire();
        let lease = lease.await.unwrap();

        let (standby, bodies) = (fleet.patient_manager().await, Arc::default());
        start(&standby, true, TTL, &bodies);
        eventually(DEADLINE, "it stands by", || fleet.nodes_with_waiters() > 0).await;
        lease.release().await.unwrap();
        eventually(DEADLINE, "it takes over", || bodies.counts() == (1, 1)).await;

        standby.shutdown(DEADLINE).await;
        server.command::<()>(&["DEL", "job"]);
        fleet.assert_no_waiters().await;
    }
}

mod stress {
    use super::*;

    /// `max_ttl` is short, because each round lasts that long. On a busy machine, a body can therefore also lose its lock
    /// and start again.
    async fn each_pause_stops_the_holder(nodes: usize, is_leader: bool) {
        let (fleet, bodies) = (Fleet::start(nodes), Arc::<Bodies>::default());
        let max_ttl = 2 * SECOND;
        let manager = || {
            fleet
                .builder()
                .max_ttl(max_ttl)
                .node_timeout(SECOND)
                .build()
                .unwrap()
        };
        let operator = manager();
        lock_tests::ready(&operator).await;
        for _ in 0..3 {
            start(&manager(), is_leader, max_ttl, &bodies);
        }

        for _ in 0..20 {
            eventually(DEADLINE, "a body runs", || bodies.counts().1 == 1).await;
            lock_tests::eventually_async(DEADLINE, "it is paused", || operator.pause("job", HOUR))
                .await;
            eventually(DEADLINE, "the body stops", || bodies.counts().1 == 0).await;
            let (started, resumed) = (bodies.counts().0, Instant::now());
            lock_tests::eventually_async(DEADLINE, "it is resumed", || operator.resume("job"))
                .await;
            eventually(DEADLINE, "a body starts", || bodies.counts().0 > started).await;
            assert!(
                resumed.elapsed() >= max_ttl * 9 / 10,
                "a body has started during the pause"
            );
        }
    }

    #[tokio::test]
    async fn a_job_on_one_node_stops_in_each_round() {
        each_pause_stops_the_holder(1, false).await;
    }

    #[tokio::test]
    async fn a_job_on_five_nodes_stops_in_each_round() {
        each_pause_stops_the_holder(5, false).await;
    }

    #[tokio::test]
    async fn a_leader_on_one_node_stops_in_each_round() {
        each_pause_stops_the_holder(1, true).await;
    }

    #[tokio::test]
    async fn a_leader_on_five_nodes_stops_in_each_round() {
        each_pause_stops_the_holder(5, true).await;
    }
}

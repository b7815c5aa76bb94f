//! `request_run`: an operator starts a job that has failed or was missed.

use super::TTL;
use super::support::*;
use lock_runtime::{LockError, LockManager};
use std::assert_matches;
use tokio::spawn;

fn nightly(locks: &LockManager) {
    let job = locks.lock("job").ttl(TTL).cron("0 3 * * *").catch_up(HOUR);
    spawn(locks.repeat(move || job.clone().run(|_| work())));
}

async fn is_requested(locks: &LockManager) -> bool {
    let listed = locks
        .list("j", 10)
        .await
        .unwrap()
        .to_string()
        .contains("run requested");
    assert_eq!(
        locks.inspect("job").await.unwrap().run_requested.is_some(),
        listed
    );
    listed
}

#[tokio::test(start_paused = true)]
async fn one_replica_runs_a_failed_job_in_the_morning() {
    lock_tests::logs::capture();
    PANICS.set(6);
    let (_pods, operator) = (start(nightly), pod());
    until("01 09:00").await;
    assert_eq!((begun().len(), SUCCESSES.get()), (6, 0));
    operator.request_run("job").await.unwrap();
    assert!(is_requested(&operator).await);
    until("01 09:01").await;
    assert_eq!(begun(), ["01 09:00"]);
    let line = logged("job started").pop().unwrap();
    assert!(line.contains("requested"), "{line}");
    assert!(!is_requested(&operator).await);
    let last_run = operator.inspect("job").await.unwrap().last_run.unwrap();
    assert_eq!(
        (last_run.due(), last_run.next_due),
        (Some(time("01 03:00")), Some(time("02 03:00")))
    );
    assert!(
        operator
            .request_run("job")
            .await
            .unwrap_err()
            .is_already_done()
    );

    operator.clear_last_run("job").await.unwrap();
    start(nightly);
    until("01 09:30").await;
    assert_eq!(begun(), [""; 0], "the request has ended with its success");
    operator.request_run("job").await.unwrap();
    until("02 04:00").await;
    assert_eq!(begun(), ["01 09:30", "02 03:00"]);
}

#[tokio::test(start_paused = true)]
async fn a_request_has_the_usual_attempts_and_ends_after_an_hour() {
    let operator = pod();
    until("01 09:00").await;
    operator.request_run("job").await.unwrap();
    PANICS.set(100);
    nightly(&pod());
    until("01 10:01").await;
    assert_eq!(begun(), ["01 09:00", "01 09:20", "01 09:40"]);
    assert!(!is_requested(&operator).await);
    nightly(&pod());
    until("02 02:00").await;
    assert_eq!(begun(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_request_gives_new_attempts_within_catch_up() {
    PANICS.set(2);
    let locks = LockManager::in_memory_at(time("01 00:00"));
    let job = locks.lock("job").ttl(TTL).cron("0 3 * * *").catch_up(DAY);
    spawn(
        locks
            .repeat(move || job.clone().run(|_| work()))
            .attempts(1),
    );
    until("01 09:00").await;
    locks.request_run("job").await.unwrap();
    until("01 23:00").await;
    assert_eq!(begun(), ["01 00:00", "01 03:00", "01 09:00"]);
}

#[tokio::test(start_paused = true)]
async fn each_due_time_and_each_request_gets_all_attempts_and_the_whole_window() {
    PANICS.set(100);
    let locks = pod();
    let job = locks
        .lock("job")
        .ttl(TTL)
        .cron("0 3 * * *")
        .catch_up(HOUR * 9);
    spawn(locks.repeat(move || job.clone().run(|_| work())));
    until("01 10:00").await;
    assert_eq!(begun(), ["01 03:00", "01 06:00", "01 09:00"]);

    locks.request_run("job").await.unwrap();
    until("01 13:00").await;
    assert_eq!(begun(), ["01 10:00", "01 10:40", "01 11:20"]);

    until("02 13:00").await;
    assert_eq!(begun(), ["02 03:00", "02 06:00", "02 09:00"]);
}

#[tokio::test(start_paused = true)]
async fn a_request_ends_at_the_next_due_time() {
    let operator = pod();
    until("01 02:50").await;
    PANICS.set(100);
    let job = pod()
        .lock("job")
        .ttl(TTL)
        .cron("0 3 * * *")
        .catch_up(MINUTE);
    spawn(
        pod()
            .repeat(move || job.clone().run(|_| work()))
            .attempts(1),
    );
    operator.request_run("job").await.unwrap();
    until("01 03:02").await;
    assert!(!is_requested(&operator).await);
    until("01 05:00").await;
    assert_eq!(begun(), ["01 02:50", "01 03:00"]);
}

#[tokio::test(start_paused = true)]
async fn a_request_also_covers_the_jobs_inside() {
    let locks = pod();
    until("01 09:00").await;
    let [outer, inner] = ["job", "inner"].map(|key| locks.lock(key).ttl(TTL).cron("0 3 * * *"));
    spawn(locks.repeat(move || {
        let inner = inner.clone();
        outer.clone().run(|_| inner.run(|_| work()))
    }));
    locks.request_run("job").await.unwrap();
    until("01 09:01").await;
    assert_eq!(begun(), ["01 09:00"]);
}

#[tokio::test(start_paused = true)]
async fn requests_are_bounded_and_only_for_cron() {
    let locks = pod();
    let requests = (0..256).map(|job| locks.request_run(format!("job:{job}")));
    futures_util::future::try_join_all(requests).await.unwrap();
    assert_eq!(locks.list("job:", 1000).await.unwrap().locks.len(), 256);
    assert!(
        locks
            .list("lock-runtime", 1000)
            .await
            .unwrap()
            .locks
            .is_empty()
    );
    assert_matches!(
        locks.request_run("job").await,
        Err(LockError::Overloaded { .. })
    );
    locks
        .lock("job")
        .ttl(TTL)
        .every(HOUR)
        .run(|_| work())
        .await
        .unwrap();
    assert_matches!(
        locks.request_run("job").await,
        Err(LockError::InvalidCall { .. })
    );
    assert!(
        LockManager::unavailable()
            .request_run("job")
            .await
            .unwrap_err()
            .is_outage()
    );
}

mod slow {
    use super::*;
    use lock_tests::{DEADLINE, Fleet, eventually, logs};

    #[tokio::test]
    async fn a_replica_that_is_idle_finds_the_request_of_another_process() {
        logs::capture();
        let fleet = Fleet::start(3);
        let replica = fleet
            .builder()
            .node_timeout(5 * SECOND)
            .wall_clock(|| time("01 09:00"));
        nightly(&replica.build().unwrap());
        let has_asked = || !logged("job scheduled").is_empty();
        eventually(DEADLINE, "the job is idle", has_asked).await;
        let operator = fleet.patient_manager().await;
        fleet.servers()[0].kill();
        operator.request_run("job").await.unwrap();
        eventually(MINUTE, "the job runs", || SUCCESSES.get() == 1).await;
    }

    #[tokio::test]
    async fn a_thousand_idle_jobs_share_one_question() {
        logs::capture();
        let fleet = Fleet::start(1);
        let locks = fleet
            .builder()
            .node_timeout(10 * SECOND)
            .wall_clock(|| time("01 09:00"));
        let (locks, server) = (locks.build().unwrap(), &fleet.servers()[0]);
        lock_tests::ready(&locks).await;
        for job in 0..1000 {
            let job = locks.lock(format!("job:{job}")).ttl(TTL).cron("0 3 * * *");
            spawn(locks.repeat(move || job.clone().run(|_| work())));
        }
        eventually(6 * DEADLINE, "all jobs are idle", || {
            logged("job scheduled").len() == 1000 && server.keys("*:lock-runs").len() == 1000
        })
        .await;
        // Counts all but the announcements, each of which is a script with three commands.
        let commands = || {
            let stats = server.command_stats();
            let announcements = stats.get("evalsha").copied().unwrap_or(0);
            let own = ["ping", "info", "config", "hello", "auth", "client", "keys"];
            stats
                .into_iter()
                .filter(|(name, _)| !own.iter().any(|own| name.starts_with(own)))
                .map(|(_, calls)| calls)
                .sum::<u64>()
                .saturating_sub(4 * announcements)
        };
        assert!(commands() < 11 * 1000, "{:?}", server.command_stats());
        server.reset_command_stats();
        let began = std::time::Instant::now();
        eventually(10 * DEADLINE, "it asks twice", || commands() >= 4).await;
        assert!(
            commands() <= 2 + began.elapsed().as_secs() / 10,
            "{:?}",
            server.command_stats()
        );
    }
}

#[tokio::test]
async fn a_request_waits_for_that_of_another_operator() {
    const LOCK: &str = "lock-runtime:reruns-lock";
    let fleet = lock_tests::Fleet::start(1);
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    let began = std::time::Instant::now();
    server.command::<()>(&["SET", LOCK, "another operator", "PX", "300"]);

    locks.request_run("job").await.unwrap();
    assert!(began.elapsed().as_millis() >= 290);
    assert_ne!(server.get(LOCK).as_deref(), Some("another operator"));
}

#[tokio::test]
async fn the_newest_request_counts_if_the_nodes_differ() {
    let fleet = lock_tests::Fleet::start(2);
    let locks = fleet.patient_manager().await;
    // Each is an ID, an age in milliseconds, and the key `job`.
    let (old, new) = ("1 1800000 6a6f62", "2 0 6a6f62");
    for requests in [[old, new], [new, old]] {
        for (server, request) in fleet.servers().iter().zip(requests) {
            server.command::<()>(&["SET", "lock-runtime:reruns-v1", request, "EX", "3600"]);
        }
        let age = locks.inspect("job").await.unwrap().run_requested.unwrap();
        assert!(age < 10 * MINUTE, "{age:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_during_a_later_job_of_the_same_closure_is_kept() {
    let locks = pod();
    let first = locks.lock("job").ttl(TTL).cron("0 3 * * *").catch_up(HOUR);
    let slow = locks.lock("slow").ttl(TTL).cron("0 3 * * *");
    spawn(locks.repeat(move || {
        let (first, slow) = (first.clone(), slow.clone());
        async move {
            drop(first.run(|_| work()).await);
            slow.run(|_| tokio::time::sleep(2 * HOUR)).await
        }
    }));
    // This loop keeps the manager's copy of the requests current while the other one is in its call.
    let other = locks.lock("other").ttl(TTL).cron("0 12 * * *");
    spawn(locks.repeat(move || other.clone().run(|_| async {})));

    until("01 04:30").await;
    locks.clear_last_run("job").await.unwrap();
    locks.request_run("job").await.unwrap();

    until("01 06:00").await;
    assert_eq!(begun(), ["01 03:00", "01 05:00"]);
}

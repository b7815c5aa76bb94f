//! How `repeat` and `lead` wait between their calls if something is unusual.

use super::TTL;
use super::support::*;
use lock_runtime::{LockError, LockManager};
use lock_tests::{DEADLINE, Fleet, Mode, RedisServer, eventually, stays};
use std::assert_matches;
use tokio::time::timeout;

#[tokio::test]
async fn a_standby_takes_over_from_a_foreign_key_and_without_notifications() {
    for (expiry, rule) in [
        ("KEEPTTL", "+client|tracking"),
        ("PX 50000", "-client|tracking"),
    ] {
        let fleet = Fleet::of([RedisServer::options().password("secret")]);
        let server = &fleet.servers()[0];
        server.command::<()>(&["ACL", "SETUSER", "default", rule]);
        let set = format!("SET indexer rival {expiry}");
        server.command::<()>(&set.split(' ').collect::<Vec<_>>());

        let locks = fleet.patient_manager().await;
        let began = std::time::Instant::now();
        let leader = tokio::spawn(locks.lead("indexer").ttl(TTL).run(|_| async {}));
        let polls = || server.command_stats().get("pttl").copied().unwrap_or(0);
        eventually(DEADLINE, "it stands by", || polls() >= 2).await;
        stays(SECOND / 2, "it waits", || !leader.is_finished()).await;
        let (polls, elapsed) = (u128::from(polls()), began.elapsed().as_millis());
        assert!(polls < 10 + elapsed / 50, "{polls} polls in {elapsed} ms");

        server.command::<()>(&["DEL", "indexer"]);
        let led = timeout(DEADLINE, leader).await.expect("it takes over");
        led.unwrap().unwrap();
    }
}

#[tokio::test]
async fn a_standby_takes_over_after_an_outage() {
    let fleet = Fleet::start(1).behind_proxies();
    let (server, proxy) = (&fleet.servers()[0], &fleet.proxies()[0]);
    server.command::<()>(&["SET", "indexer", "rival", "PX", "50000"]);
    let locks = fleet.patient_manager().await;
    let leader = tokio::spawn(locks.lead("indexer").ttl(4 * SECOND).run(|_| async {}));
    let polls = || server.command_stats().get("pttl").copied().unwrap_or(0);
    eventually(DEADLINE, "it stands by", || polls() >= 2).await;

    proxy.set(Mode::Refuse);
    eventually(DEADLINE, "it reports the outage", || {
        locks.stats().no_quorum > 0
    })
    .await;
    assert!(!leader.is_finished());

    server.command::<()>(&["DEL", "indexer"]);
    proxy.set(Mode::Pass);
    let led = timeout(DEADLINE, leader).await.expect("it takes over");
    led.unwrap().unwrap();
}

#[test]
fn repeat_fails_on_a_runtime_without_a_timer() {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let locks = LockManager::in_memory();
    let job = locks.lock("job").every(HOUR);
    let repeat = locks.repeat(move || job.clone().run(|_| async {}));

    let error = runtime.unwrap().block_on(repeat.into_future()).unwrap_err();
    assert_matches!(error, LockError::NotConfigured { .. });
    assert!(error.to_string().contains("no timer"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn repeat_ends_if_the_manager_of_its_job_shuts_down() {
    let (locks, of_job) = (pod(), pod());
    let job = of_job.lock("job").every(HOUR);
    let repeat = tokio::spawn(locks.repeat(move || job.clone().run(|_| work())));
    until("01 00:30").await;

    of_job.shutdown(HOUR).await;
    timeout(DAY, repeat)
        .await
        .expect("it ends")
        .unwrap()
        .unwrap();
    assert_eq!(SUCCESSES.get(), 1);
}

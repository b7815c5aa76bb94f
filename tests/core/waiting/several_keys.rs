//! A call for several keys asks for them at once. It keeps its turn for the first ones while it waits for a later one.

use futures_util::poll;
use lock_runtime::LockManager;
use lock_tests::{DEADLINE, Fleet, Mode, TestNodes, eventually};
use std::pin::pin;
use std::time::Duration;
use tokio::time::Instant;

const TTL: Duration = Duration::from_mins(1);

#[tokio::test(start_paused = true)]
async fn a_call_behind_it_returns_when_its_own_time_is_over() {
    let locks = LockManager::in_memory();
    let b = locks.lock("b").ttl(TTL).acquire().await.unwrap();
    let mut both = pin!(locks.lock_all(["a", "b"]).ttl(TTL).wait_forever().acquire());
    assert!(poll!(&mut both).is_pending());
    for wait in [Duration::ZERO, Duration::from_millis(100)] {
        let began = Instant::now();
        let a = locks.lock("a").ttl(TTL).wait(wait).acquire().await;
        assert!(a.unwrap_err().is_busy());
        assert_eq!(began.elapsed(), wait);
    }
    drop(b);
    drop(both.await.expect("both are free"));
}

#[tokio::test]
async fn a_call_behind_it_reports_an_outage() {
    let fleet = Fleet::start(1);
    let locks = fleet.ready_manager().await;
    fleet.servers()[0].kill();
    let mut b = Box::pin(locks.lock("b").ttl(TTL).wait_forever().acquire());
    assert!(poll!(&mut b).is_pending());
    tokio::spawn(b);
    let once = async |key| locks.lock(key).ttl(TTL).acquire().await.unwrap_err();
    assert!(once("b").await.is_outage());
    let mut both = pin!(locks.lock_all(["a", "b"]).ttl(TTL).wait_forever().acquire());
    assert!(poll!(&mut both).is_pending());
    let error = once("a").await;
    assert!(error.is_outage() && error.key() == Some("a"), "{error}");
}

#[tokio::test]
async fn a_hundred_keys_need_no_answer_and_a_thousand_keep_the_limit() {
    let fleet = Fleet::start(1).behind_proxies();
    let locks = fleet.builder().node_timeout(TTL / 6).build().unwrap();
    lock_tests::cycle(&locks, "first", TTL).await;
    let (server, link) = (&fleet.servers()[0], &fleet.proxies()[0]);
    for (count, is_dropped) in [(100, false), (100, true), (1000, false)] {
        link.set(Mode::HoldAnswers);
        let seats = (0..count).map(|seat| format!("seat:{seat}"));
        let call = tokio::spawn(locks.lock_all(seats).ttl(TTL).acquire());
        eventually(DEADLINE, "the server has the keys", || {
            server.keys("seat:*").len() >= 100
        })
        .await;
        assert!(server.keys("seat:*").len() <= 256);
        if is_dropped {
            call.abort();
        }
        link.set(Mode::Pass);
        if let Ok(lease) = call.await {
            assert_eq!(server.keys("seat:*").len(), count, "{lease:?}");
        }
        fleet.assert_no_keys("seat:*").await;
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_partial_grant_it_keeps_the_first_keys_and_tries_again_briefly() {
    let nodes = TestNodes::embedded();
    let (locks, rival) = (nodes.manager().await, nodes.manager().await);
    let b = rival.lock("b").ttl(TTL).acquire().await.unwrap();
    let all = tokio::spawn(locks.lock_all(["a", "b", "c"]).ttl(TTL).acquire());
    tokio::time::sleep(Duration::from_millis(5)).await;
    assert!(
        rival
            .lock("a")
            .ttl(TTL)
            .acquire()
            .await
            .unwrap_err()
            .is_busy()
    );
    drop((rival.lock("c").ttl(TTL).acquire().await.unwrap(), b));
    drop(all.await.unwrap().expect("all are free"));
}

#[tokio::test]
async fn calls_for_a_busy_key_take_their_later_keys_only_once() {
    let fleet = Fleet::start(1);
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    let _a = fleet
        .patient_manager()
        .await
        .lock("a")
        .ttl(TTL)
        .acquire()
        .await
        .unwrap();
    // Each grant of the later key leaves a new fencing token.
    let mut tokens = std::collections::BTreeSet::new();
    for millis in [0, 600, 0, 0] {
        let both = locks.lock_all(["a", "z"]).ttl(TTL).fenced(true);
        let mut both = pin!(both.wait(Duration::from_millis(millis)).acquire());
        // If the response for `a` arrived during the first poll, the call would never request `z`.
        server.pause();
        assert!(poll!(&mut both).is_pending());
        server.resume();
        assert!(both.await.unwrap_err().is_busy());
        tokens.extend(server.get("{z}:fence"));
    }
    assert_eq!(tokens.len(), 1, "{tokens:?}");
}

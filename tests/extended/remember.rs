//! Stored results next to other work: large values on slow links, waiting retries, and other users of the key.

use crate::point_of_no_return::{HOUR, SECOND};
use crate::transactions::TTL;
use futures_util::future::join_all;
use lock_runtime::{LockError, LockManager};
use lock_tests::{DEADLINE, Fleet, Mode, eventually, eventually_async};
use std::time::Duration;

const LARGE: usize = 65_000;

async fn pay(
    locks: &LockManager,
    key: &str,
    wait: Duration,
    value: &str,
) -> Result<String, LockError> {
    let (lock, value) = (locks.lock(key).ttl(TTL).wait(wait), value.to_owned());
    let paid = lock
        .remember(HOUR)
        .run(|_| async { Ok::<_, LockError>(value) });
    Ok(paid.await??.value)
}

async fn with_large_results(count: usize) -> Fleet {
    let fleet = Fleet::start(3).behind_proxies();
    let locks = fleet.patient_manager().await;
    let value = "x".repeat(LARGE);
    for key in 0..count {
        pay(&locks, &key.to_string(), DEADLINE, &value)
            .await
            .unwrap();
    }
    locks.shutdown(HOUR).await;
    fleet
}

async fn retry_all(locks: &LockManager, count: usize) {
    let retry =
        |key: usize| async move { pay(locks, &key.to_string(), 3 * DEADLINE, "again").await };
    for value in join_all((0..count).map(retry)).await {
        assert_eq!(value.unwrap().len(), LARGE);
    }
}

/// The links need five seconds for all results, and a node has one second for each answer.
#[tokio::test]
async fn retries_of_large_results_on_slow_links_cost_no_lock() {
    let fleet = with_large_results(300).await;
    let locks = fleet.ready_manager().await;
    let held = locks.lock("held").ttl(6 * SECOND).wait(DEADLINE);
    let held = held.acquire().await.unwrap();
    for proxy in fleet.proxies() {
        proxy.set(Mode::Bandwidth(4_000_000));
    }
    let plain = locks
        .lock("plain")
        .ttl(TTL)
        .wait(DEADLINE)
        .run(|_| async {});
    let ((), plain) = tokio::join!(retry_all(&locks, 300), plain);
    plain.unwrap();
    assert!(!held.is_lost());
    for proxy in fleet.proxies() {
        assert!(proxy.bytes_to_client() < 2 * 300 * LARGE as u64);
    }
}

#[tokio::test]
async fn a_node_that_owes_large_answers_is_not_asked_for_more() {
    let fleet = with_large_results(100).await;
    let locks = fleet.patient_manager().await;
    let slow = &fleet.proxies()[0];
    slow.set(Mode::HoldAnswers);
    retry_all(&locks, 100).await;
    slow.set(Mode::Pass);
    // Its answer comes after all earlier ones.
    eventually_async(DEADLINE, "the node answers again", || async {
        let inspection = locks.inspect("other").await.unwrap();
        inspection.nodes.iter().all(|node| node.error.is_none())
    })
    .await;
    assert!(slow.bytes_to_client() < 20 * LARGE as u64);
}

/// A retry has left its token on two nodes, and the holder has renewed its lock there. The holder gets no answer to its
/// release, so the next retry arrives before its second proposal.
#[tokio::test]
async fn nodes_that_refuse_the_result_of_their_holder_admit_no_retry() {
    let fleet = Fleet::start(3).behind_proxies();
    let holder = fleet.patient_manager().await;
    let urls = fleet.servers()[1..]
        .iter()
        .map(lock_tests::RedisServer::url);
    let down = lock_tests::port::ReservedPort::new();
    let builder = lock_tests::patient_builder().node(format!("redis://{}", down.address()));
    let other = urls
        .fold(builder, lock_runtime::LockManagerBuilder::node)
        .build()
        .unwrap();
    lock_tests::ready(&other).await;
    let first = holder
        .lock("k")
        .ttl(TTL)
        .remember(HOUR)
        .stop_on_cancel()
        .run(|_| async {
            eventually(DEADLINE, "all nodes have the lock", || {
                fleet.nodes_with("k") == 3
            })
            .await;
            for server in &fleet.servers()[1..] {
                let _: String =
                    server.command(&["SET", "{k}:fence", "4000000000000000", "EX", "600"]);
            }
            for (server, proxy) in fleet.servers().iter().zip(fleet.proxies()) {
                proxy.set(Mode::HoldAnswers);
                server.reset_command_stats();
            }
            Ok::<_, ()>("first".to_owned())
        });
    // The nodes know the script of the release from now on.
    pay(&holder, "earlier", DEADLINE, "").await.unwrap();
    fleet.assert_no_keys("earlier").await;
    let retry = async {
        eventually(DEADLINE, "all nodes have executed the release", || {
            let has_released =
                |server: &lock_tests::RedisServer| server.command_stats().contains_key("evalsha");
            fleet.servers()[0].exists("{k}:lock-result") && fleet.servers().iter().all(has_released)
        })
        .await;
        let early = pay(&other, "k", Duration::ZERO, "second").await;
        fleet
            .proxies()
            .iter()
            .for_each(|proxy| proxy.set(Mode::Pass));
        early
    };
    let (first, early) = tokio::join!(first, retry);
    assert!(early.as_ref().is_err_and(LockError::is_busy), "{early:?}");
    assert_eq!(first.unwrap().unwrap().value, "first");
    assert_eq!(pay(&other, "k", DEADLINE, "third").await.unwrap(), "first");
    fleet.assert_no_keys("k").await;
}

#[tokio::test(start_paused = true)]
async fn a_plain_holder_in_this_process_does_not_hide_the_result() {
    let locks = LockManager::in_memory();
    pay(&locks, "paid", Duration::ZERO, "first").await.unwrap();
    let _held = locks
        .lock_all(["paid", "new"])
        .ttl(TTL)
        .acquire()
        .await
        .unwrap();
    let began = tokio::time::Instant::now();
    for wait in [Duration::ZERO, SECOND] {
        assert_eq!(pay(&locks, "paid", wait, "again").await.unwrap(), "first");
    }
    assert_eq!(began.elapsed(), Duration::ZERO);
    assert!(
        pay(&locks, "new", SECOND, "first")
            .await
            .unwrap_err()
            .is_busy()
    );
}

/// The result is refused at first, so it needs a second proposal. The new calls take all places, and queue for them. They
/// only continue after the payment.
#[tokio::test]
async fn finished_payments_do_not_wait_behind_new_calls() {
    let fleet = Fleet::start(1);
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    let (go, gone) = tokio::sync::oneshot::channel();
    let lock = locks.lock("k").ttl(TTL).remember(HOUR);
    let paid = tokio::spawn(lock.run(|_| gone));
    eventually(DEADLINE, "the body runs", || locks.stats().acquired == 1).await;
    let _: String = server.command(&["SET", "{k}:fence", "4000000000000000", "EX", "600"]);
    let call = |key: usize| Box::pin(locks.lock(key.to_string()).ttl(2 * TTL).run(|_| async {}));
    let mut calls: Vec<_> = (0..1000).map(call).collect();
    server.pause();
    for call in &mut calls {
        assert!(futures_util::poll!(tokio::task::unconstrained(call)).is_pending());
    }
    server.resume();
    go.send(7).unwrap();
    assert_eq!(paid.await.unwrap().unwrap().unwrap().value, 7);
    assert_eq!(locks.stats().results_unconfirmed, 0);
    for call in join_all(calls).await {
        call.unwrap();
    }
}

#[tokio::test]
async fn a_plain_waiter_in_this_process_does_not_hide_the_result() {
    let fleet = Fleet::start(1);
    let (locks, other) = (fleet.patient_manager().await, fleet.patient_manager().await);
    pay(&locks, "k", DEADLINE, "first").await.unwrap();
    let _held = other.lock("k").ttl(TTL).acquire().await.unwrap();
    let _waiter = tokio::spawn(locks.lock("k").ttl(TTL).wait_forever().acquire());
    eventually(DEADLINE, "it waits", || fleet.nodes_with_waiters() == 1).await;
    let retry = pay(&locks, "k", Duration::ZERO, "again").await;
    assert_eq!(retry.unwrap(), "first");
}

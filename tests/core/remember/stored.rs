//! Stored results on real servers: their format, what they survive, and what they cost.

use super::{HOUR, SECOND, TTL};
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use lock_runtime::{LockError, LockManager};
use lock_tests::{Cluster, DEADLINE, Fleet, RedisServer, eventually, logs};
use std::assert_matches;

const RESULT: &str = "{k}:lock-result";

async fn pay(locks: &LockManager, key: &str, value: &str) -> Result<String, LockError> {
    let (lock, value) = (locks.lock(key).ttl(TTL).wait(DEADLINE), value.to_owned());
    let paid = lock
        .remember(HOUR)
        .request("a")
        .run(|_| async { Ok::<_, LockError>(value) });
    Ok(paid.await??.value)
}

async fn start(nodes: usize) -> (Fleet, LockManager) {
    let fleet = Fleet::start(nodes);
    let locks = fleet.patient_manager().await;
    (fleet, locks)
}

async fn on_all_nodes(fleet: &Fleet, end: &str) {
    let has_it = |value: &Option<String>| value.as_ref().is_some_and(|value| value.ends_with(end));
    eventually(DEADLINE, "all nodes have the result", || {
        fleet.values(RESULT).iter().all(has_it)
    })
    .await;
}

fn set(server: &RedisServer, key: &str, value: &str) {
    let _: String = server.command(&["SET", key, value, "EX", "600"]);
}

#[tokio::test]
async fn the_format_has_a_version_and_only_a_hash_of_the_request() {
    let (fleet, locks) = start(3).await;
    pay(&locks, "k", "secret").await.unwrap();
    // "a" is `aa` in CBOR: printf aa | sha256sum
    on_all_nodes(
        &fleet,
        " v 961b6dd3ede3cb8ecbaacbd68de040cd78eb2ed5889130cceb4c49268ea4d506 \"secret\"",
    )
    .await;
    assert!(
        fleet.servers()[0]
            .get(RESULT)
            .unwrap()
            .starts_with("1 0000")
    );
    fleet.assert_no_key_without_ttl();
    let inspection = locks.inspect("k").await.unwrap();
    let text = format!("{inspection} {inspection:?}");
    assert!(
        text.contains("stored result: 8 bytes, on 3") && !text.contains("secret"),
        "{text}"
    );
}

#[tokio::test]
async fn processes_that_call_at_once_get_one_result() {
    let (fleet, _) = start(5).await;
    let all = join_all((0..4).map(|_| fleet.patient_manager())).await;
    for key in 0..60 {
        if key % 20 == 19 && key < 40 {
            fleet.servers()[key / 20].kill();
        }
        let calls = all.iter().enumerate().map(|(n, locks)| async move {
            pay(locks, &key.to_string(), &n.to_string()).await.unwrap()
        });
        let values = join_all(calls).await;
        assert!(values.iter().all(|value| *value == values[0]), "{values:?}");
    }
    assert_eq!(
        all.iter().map(|locks| locks.stats().acquired).sum::<u64>(),
        60
    );
}

#[tokio::test]
async fn a_cluster_stores_and_clears_results() {
    let cluster = Cluster::start().await;
    let locks = cluster.manager().await;
    for key in ["k", "{tag}k", "odd}"] {
        for value in ["first", "second"] {
            assert_eq!(pay(&locks, key, value).await.unwrap(), "first");
        }
        locks.clear_result(key).await.unwrap();
        assert_eq!(pay(&locks, key, "third").await.unwrap(), "third");
    }
}

#[tokio::test]
async fn no_payment_runs_if_the_fencing_tokens_of_its_key_are_used_up() {
    let (fleet, locks) = start(1).await;
    let largest = (1_u64 << 53) - 1;
    set(&fleet.servers()[0], "{k}:fence", &largest.to_string());

    let lock = locks.lock("k").ttl(TTL).remember(HOUR);
    let call = lock.run(|_| async { Err::<(), _>("the body ran") });
    let error = call.await.unwrap_err();
    assert!(error.to_string().contains("fencing token"), "{error}");
}

/// The token of the result is ahead of the clock, so the caller needs a second proposal.
#[tokio::test]
async fn a_result_on_a_minority_is_settled_with_the_life_that_it_has_left() {
    let (fleet, locks) = start(3).await;
    set(
        &fleet.servers()[0],
        RESULT,
        "1 00004000000000000000 v - \"first\"",
    );
    fleet.servers()[2].kill();
    assert_eq!(pay(&locks, "k", "second").await.unwrap(), "first");
    assert_eq!(fleet.values(RESULT)[0], fleet.values(RESULT)[1]);
    assert!(fleet.servers()[1].pttl(RESULT) <= 600_000);
}

/// One node gets the result once it is chosen. With three, the holder needs a larger token.
#[tokio::test]
async fn nodes_with_the_token_of_a_later_caller_get_the_result() {
    for refusing in [1, 3] {
        let (fleet, locks) = start(3).await;
        let lock = locks.lock("k").ttl(TTL).remember(HOUR).stop_on_cancel();
        let paid = lock.run(|_| async {
            for server in &fleet.servers()[..refusing] {
                set(server, "{k}:fence", "4000000000000000");
            }
            Ok::<_, ()>(7)
        });
        assert!(paid.await.unwrap().unwrap().is_fresh);
        on_all_nodes(&fleet, " 7").await;
    }
}

#[tokio::test]
async fn in_an_outage_the_holder_returns_its_own_result_and_counts_that() {
    let (fleet, locks) = start(3).await;
    let lock = locks
        .lock("k")
        .ttl(3 * SECOND)
        .wait(DEADLINE)
        .remember(HOUR);
    let paid = lock.stop_on_cancel().run(|_| async {
        fleet.servers()[1..].iter().for_each(RedisServer::kill);
        Ok::<_, ()>(7)
    });
    assert_eq!(paid.await.unwrap().unwrap().value, 7);
    assert_eq!(locks.stats().results_unconfirmed, 1);
}

#[tokio::test]
async fn a_node_that_missed_a_clearing_does_not_bring_the_result_back() {
    let (fleet, locks) = start(3).await;
    pay(&locks, "k", "first").await.unwrap();
    on_all_nodes(&fleet, "\"first\"").await;
    let [away, other, down] = fleet.servers() else {
        panic!("three servers")
    };
    let (old, life) = (away.get(RESULT).unwrap(), away.pttl(RESULT));
    locks.clear_result("k").await.unwrap();
    on_all_nodes(&fleet, " c - ").await;
    assert!(other.pttl(RESULT) > life);
    set(away, RESULT, &old);
    down.kill();
    assert_eq!(locks.inspect("k").await.unwrap().result, None);
    for value in ["second", "third"] {
        assert_eq!(pay(&locks, "k", value).await.unwrap(), "second");
    }
}

#[tokio::test]
async fn an_unknown_format_is_an_error_until_it_is_cleared() {
    let (fleet, locks) = start(1).await;
    let server = &fleet.servers()[0];
    for command in [
        &["SET", RESULT, "2 00000000000000000007 v - 1"][..],
        &["SET", RESULT, "1 99999999999999999999 v - 1"],
        &["HSET", RESULT, "a", "b"],
    ] {
        server.flush();
        let _: redis::Value = server.command(command);
        let error = pay(&locks, "k", "x").await.unwrap_err();
        assert_matches!(error, LockError::Unreadable { .. });
        for part in ["probably been done", "deploy that version again", "books"] {
            assert!(error.to_string().contains(part), "{error}");
        }
        locks.clear_result("k").await.unwrap();
        assert_eq!(pay(&locks, "k", "x").await.unwrap(), "x");
    }
}

#[tokio::test]
async fn a_thousand_retries_at_once_cost_one_request() {
    let (fleet, locks) = start(1).await;
    pay(&locks, "k", "first").await.unwrap();
    let server = &fleet.servers()[0];
    server.reset_command_stats();
    server.pause();
    let mut calls: Vec<_> = (0..1000)
        .map(|_| Box::pin(pay(&locks, "k", "again")))
        .collect();
    for call in &mut calls {
        assert!(futures_util::poll!(tokio::task::unconstrained(call)).is_pending());
    }
    server.resume();
    for value in join_all(calls).await {
        assert_eq!(value.unwrap(), "first");
    }
    locks.shutdown(HOUR).await;
    assert_eq!(server.command_stats()["evalsha"], 1);
}

#[tokio::test]
async fn a_node_that_fills_up_during_the_function_still_records_its_success() {
    logs::capture();
    let (fleet, locks) = start(1).await;
    for (key, bytes) in [("small", 10), ("large", 10_000)] {
        fleet.servers()[0].set_config("maxmemory", "0");
        let lock = locks.lock(key).ttl(TTL).remember(HOUR).stop_on_cancel();
        let paid = lock.run(|_| async {
            fleet.servers()[0].set_config("maxmemory", "1");
            Ok::<_, ()>("x".repeat(bytes))
        });
        paid.await.unwrap().unwrap();
    }
    assert_eq!(pay(&locks, "small", "again").await.unwrap(), "x".repeat(10));
    let error = pay(&locks, "large", "again").await.unwrap_err();
    assert!(
        error.to_string().contains("the lock nodes were full"),
        "{error}"
    );
    eventually(DEADLINE, "it is logged", || {
        logs::captured().contains("without its value")
    })
    .await;
}

mod stress {
    use super::*;

    #[tokio::test]
    async fn a_flood_of_new_keys_stops_no_lock() {
        let fleet =
            Fleet::of((0..3).map(|_| RedisServer::options().argument("--maxmemory", "16mb")));
        let locks = &fleet.patient_manager().await;
        let held = locks.lock("held").ttl(TTL).acquire().await.unwrap();
        let value = &"x".repeat(30_000);
        let flood = stream::iter(0..2000).map(|key| async move {
            match pay(locks, &key.to_string(), value).await {
                Ok(_) => Some(key),
                Err(LockError::NodesFull { .. }) => None,
                Err(error) => panic!("{error}"),
            }
        });
        let paid: Vec<_> = flood
            .buffer_unordered(100)
            .filter_map(std::future::ready)
            .collect()
            .await;
        assert!((100..500).contains(&paid.len()), "{}", paid.len());
        assert_eq!(locks.stats().acquired, paid.len() as u64 + 1);
        held.extend().await.unwrap();
        locks
            .lock("plain")
            .ttl(TTL)
            .run(|_| async {})
            .await
            .unwrap();
        locks
            .lock("job")
            .ttl(TTL)
            .tick(1)
            .run(|_| async {})
            .await
            .unwrap();
        for key in paid {
            assert_eq!(pay(locks, &key.to_string(), "again").await.unwrap(), *value);
        }
    }
}

#[tokio::test]
async fn results_under_different_tokens_do_not_add_up_to_a_majority() {
    let (fleet, locks) = start(3).await;
    let [first, second, third] = fleet.servers() else {
        unreachable!()
    };
    set(first, RESULT, r#"1 00000000000000000001 v - "A""#);
    set(second, RESULT, r#"1 00000000000000000002 v - "B""#);
    third.kill();

    assert_eq!(pay(&locks, "k", "C").await.unwrap(), "B");
    for server in [first, second] {
        let stored: String = server.command(&["GET", RESULT]);
        assert!(stored.ends_with(r#""B""#), "{stored}");
    }
}

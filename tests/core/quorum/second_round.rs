//! A call without `wait` does not blame healthy servers for a reset connection or for a stalled process.

use lock_runtime::{LockError, LockManager, LockRequest};
use lock_tests::{DEADLINE, Fleet, Mode, logs};
use std::assert_matches;
use std::time::Duration;

const HOUR: Duration = Duration::from_hours(1);

/// Every server executes the next request with this argument, and then its connection is reset.
fn reset_after(fleet: &Fleet, word: &str) {
    for proxy in fleet.proxies() {
        let word = word.to_owned();
        proxy.set(Mode::CutAfter { word, times: 1 });
    }
}

async fn call(kind: &str, lock: LockRequest) -> Result<Result<u8, ()>, LockError> {
    let body = |_| async { Ok(7) };
    match kind {
        "fenced" => lock.fenced(true).run(body).await,
        "job" => lock.every(HOUR).run(body).await,
        "remember" => {
            let remembered = lock.remember(HOUR).run(body).await?;
            Ok(remembered.map(|remembered| remembered.value))
        }
        "permit" => lock.permits(1).run(body).await,
        _ => lock.run(body).await,
    }
}

const KINDS: [&str; 5] = ["plain", "fenced", "job", "remember", "permit"];

#[tokio::test]
async fn a_request_that_arrived_before_the_reset_neither_blocks_the_call_nor_leaks() {
    for nodes in [1, 3] {
        let fleet = Fleet::start(nodes).behind_proxies();
        let locks = fleet.patient_manager().await;
        for kind in KINDS {
            reset_after(&fleet, kind);
            let result = call(kind, locks.lock(kind).ttl(DEADLINE * 2)).await;
            assert_matches!(result, Ok(Ok(7)), "{kind}: {result:?}");
            fleet.assert_no_keys_within(DEADLINE, kind).await;
        }
        reset_after(&fleet, "second");
        let both = locks.lock_all(["first", "second"]).ttl(DEADLINE * 2);
        both.run(|_| async {}).await.unwrap();
        fleet.assert_no_keys_within(DEADLINE, "second").await;
        assert!(fleet.proxies().iter().any(|proxy| proxy.cuts() == 6));
    }
}

#[tokio::test]
async fn the_second_round_has_a_new_owner_token() {
    let fleet = Fleet::start(1).behind_proxies();
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    server.set_config("slowlog-log-slower-than", "0");
    reset_after(&fleet, "key");
    let _lease = locks.lock("key").acquire().await.unwrap();
    let owner = server.get("key").unwrap();
    let log: redis::Value = server.command(&["SLOWLOG", "GET", "128"]);
    let log = format!("{log:?}");
    let token = owner.split([' ', ':', '@']).max_by_key(|part| part.len());
    let requests = log.matches(token.unwrap()).count();
    // Redis 6.2 needs a script, whose `SET` is logged too.
    let expected = 1 + usize::from(lock_tests::version::is_before_7());
    assert_eq!(requests, expected, "no release has this token: {log}");
}

/// The client learns of the reset when it sends its request, as a process does that was frozen.
#[tokio::test]
async fn calls_right_after_a_reset_succeed() {
    for nodes in [1, 3] {
        let fleet = Fleet::start(nodes).behind_proxies();
        let locks = fleet.patient_manager().await;
        for proxy in fleet.proxies() {
            proxy.drop_state();
        }
        let calls = (0..160).map(|number| {
            let kind = KINDS[number % KINDS.len()];
            call(kind, locks.lock(format!("{kind}:{number}")))
        });
        let reset = async {
            tokio::task::yield_now().await;
            fleet.proxies().iter().for_each(lock_tests::Proxy::reset);
        };
        let calls = futures_util::future::join_all(calls);
        let (results, is_ready, ()) = tokio::join!(biased; calls, locks.ready(), reset);
        assert!(is_ready);
        for result in results {
            assert_matches!(result, Ok(Ok(7)));
        }
    }
}

#[tokio::test]
async fn a_busy_lock_stays_with_its_holder() {
    let fleet = Fleet::start(1).behind_proxies();
    let locks = fleet.patient_manager().await;
    super::occupy(fleet.servers(), "key");
    reset_after(&fleet, "key");
    let error = locks.lock("key").acquire().await.unwrap_err();
    assert!(error.is_busy(), "{error}");
    assert_eq!(fleet.servers()[0].get("key").unwrap(), super::OTHER_CLIENT);
}

/// The caller sends its request, and then its thread is blocked for longer than the TTL.
async fn stalled(locks: &LockManager, kind: &str, ttl: Duration) -> Result<(), LockError> {
    let mut call = std::pin::pin!(call(kind, locks.lock(kind).ttl(ttl)));
    if let std::task::Poll::Ready(result) = futures_util::poll!(&mut call) {
        return result.map(drop);
    }
    std::thread::sleep(ttl + ttl / 10);
    call.await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_process_tries_again() {
    let fleet = Fleet::start(1);
    let ttl = Duration::from_secs(4);
    let locks = fleet.builder().node_timeout(ttl).build().unwrap();
    lock_tests::ready(&locks).await;
    let calls = KINDS.map(|kind| {
        let locks = locks.clone();
        let runtime = tokio::runtime::Handle::current();
        std::thread::spawn(move || runtime.block_on(stalled(&locks, kind, ttl)))
    });
    for (kind, call) in KINDS.into_iter().zip(calls) {
        let result = call.join().unwrap();
        assert!(result.is_ok(), "{kind}: {result:?}");
    }
}

#[tokio::test]
async fn a_grant_that_comes_too_late_is_not_logged_as_an_outage() {
    logs::capture();
    let fleet = Fleet::start(1).behind_proxies();
    let locks = fleet.patient_manager().await;
    let answers = Duration::from_millis(200);
    let requests = Duration::ZERO;
    fleet.proxies()[0].set(Mode::Delay { requests, answers });
    let error = locks.lock("key").ttl(answers / 2).acquire().await;
    assert!(error.unwrap_err().to_string().contains("stalled"));
    let log = logs::captured();
    assert!(log.contains("this process was stalled"), "{log}");
    assert!(!log.contains("unavailable"), "{log}");
}

/// Its timers and its connection's error are both due when the process continues.
#[tokio::test]
async fn a_process_that_is_frozen_during_its_request_tries_again() {
    let frozen = async |is_reset: bool| {
        let fleet = Fleet::start(1).behind_proxies();
        let (server, proxy) = (&fleet.servers()[0], &fleet.proxies()[0]);
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_lock_child"));
        command
            .args(["all", "key"])
            .env("LOCK_NODES", fleet.lock_nodes());
        let mut child = lock_tests::processes::Peer::start(command);
        child.expect("ready").await;
        proxy.set(Mode::HoldAnswers);
        child.write_line("");
        lock_tests::eventually(DEADLINE, "the request arrives", || server.exists("key")).await;
        child.pause();
        if is_reset {
            proxy.reset();
        }
        proxy.set(Mode::Pass);
        // More than twice the child's `node_timeout`.
        tokio::time::sleep(Duration::from_secs(11)).await;
        child.resume();

        // If the process has yet to notice the reset, its release fails too, and is retried in the background.
        let outcome = child.line().await;
        if is_reset && outcome == "outage" {
            lock_tests::eventually(DEADLINE, "the lock is released", || !server.exists("key"))
                .await;
        } else {
            assert_eq!(outcome, "held");
        }
    };
    tokio::join!(frozen(true), frozen(false));
}

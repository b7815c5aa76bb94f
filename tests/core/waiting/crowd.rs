//! Many processes wait for one key. Only the oldest react to a release, and the others still get the lock.

use futures_util::future::join_all;
use lock_runtime::{LockManager, LockRequest};
use lock_tests::{DEADLINE, Fleet, RedisServer, eventually, eventually_async};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const WAITERS: &str = "{k}:lock-waits";
const PERMITS: [&str; 2] = ["k", "{k}:lock-permit:1"];

/// Eight processes that began to wait in 1970.
const FULL_LIST: &str = "0000000000000001-1 v1 0000000000000002-2 0000000000000003-3 0000000000000004-4 \
                         0000000000000005-5 0000000000000006-6 0000000000000007-7 0000000000000008-8";

const KINDS: [fn(&LockManager) -> LockRequest; 3] = [
    |locks| locks.lock("k"),
    |locks| locks.lock_all([&*format!("cart:{}", fastrand::u64(..)), "k"]),
    |locks| locks.lock("k").permits(2),
];

fn set(server: &RedisServer, key: &str, value: &str) {
    server.command::<()>(&["SET", key, value, "PX", "60000"]);
}

fn occupy(fleet: &Fleet) {
    for server in fleet.servers() {
        for key in PERMITS {
            set(server, key, "another client");
        }
    }
}

fn free(server: &RedisServer) {
    server.command::<()>(&["DEL", PERMITS[0], PERMITS[1]]);
}

fn calls(server: &RedisServer, command: &str) -> u64 {
    server.command_stats().get(command).copied().unwrap_or(0)
}

/// The server on which processes wait for the occupied key.
async fn first_node(fleet: &Fleet) -> &RedisServer {
    let waiting = tokio::spawn(
        fleet
            .patient_manager()
            .await
            .lock("k")
            .wait_forever()
            .acquire(),
    );
    let first = eventually(DEADLINE, "a process waits", || {
        fleet.servers().iter().find(|it| it.exists(WAITERS))
    })
    .await;
    waiting.abort();
    fleet.assert_no_waiters().await;
    first
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_wakes_only_the_oldest_waiters() {
    const REPLICAS: u64 = 60;
    const CHANGES: u64 = 60;
    let fleet = Fleet::start(1);
    let server = &fleet.servers()[0];
    let replicas = join_all((0..REPLICAS).map(|_| fleet.patient_manager())).await;
    for (kind, tracked_reads) in KINDS.into_iter().zip([1, 1, 3]) {
        occupy(&fleet);
        server.reset_command_stats();
        let (started, mut waiting) = (Instant::now(), JoinSet::new());
        for locks in &replicas {
            waiting.spawn(kind(locks).wait(4 * DEADLINE).run(|_| async {}));
        }
        for _ in 0..CHANGES {
            // Changes in quicker succession would be reported as one.
            sleep(Duration::from_millis(20)).await;
            set(server, "k", "another client");
        }
        let watches = (calls(server, "client|caching") + calls(server, "client")) / tracked_reads;
        // Eight waiters react to each change and poll eight times a second. The others back off within 15 registrations.
        let seconds = started.elapsed().as_secs() + 1;
        let limit = 8 * (CHANGES + 8 * seconds) + REPLICAS * (15 + seconds);
        assert!((1..=limit).contains(&watches), "{watches} of {limit}");
        free(server);
        for call in waiting.join_all().await {
            call.unwrap();
        }
    }
    fleet.assert_no_waiters().await;
}

#[tokio::test]
async fn dead_watchers_and_a_stale_key_on_the_polled_node_block_no_call() {
    let cases = KINDS
        .into_iter()
        .flat_map(|kind| [(kind, false), (kind, true)]);
    join_all(cases.map(async |(kind, is_stale)| {
        let fleet = Fleet::start(3);
        let locks = fleet.patient_manager().await;
        occupy(&fleet);
        let first = first_node(&fleet).await;
        set(first, WAITERS, FULL_LIST);
        first.reset_command_stats();
        let waiting = tokio::spawn(kind(&locks).wait_forever().acquire());
        eventually(DEADLINE, "the call registers", || {
            calls(first, "client|caching") + calls(first, "client") > 0
        })
        .await;
        assert_eq!(first.get(WAITERS).unwrap(), FULL_LIST);
        assert!(first.pttl(WAITERS) > 1000, "it has changed the TTL");
        let others = fleet.servers().iter();
        others
            .filter(|it| !is_stale || it.port() != first.port())
            .for_each(free);
        drop(timeout(DEADLINE, waiting).await.unwrap().unwrap().unwrap());
    }))
    .await;
}

#[tokio::test]
async fn calls_that_gave_up_leave_one_entry_for_their_process() {
    let fleet = Fleet::start(1);
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    occupy(&fleet);
    for _ in 0..10 {
        let call = locks.lock("k").wait(Duration::from_millis(20)).acquire();
        assert!(call.await.unwrap_err().is_busy());
    }
    tokio::spawn(locks.lock("k").wait_forever().acquire());
    let list = eventually(DEADLINE, "the process waits", || server.get(WAITERS)).await;
    assert_eq!(list.split_whitespace().skip(1).collect::<Vec<_>>(), ["v1"]);
}

#[tokio::test]
async fn a_call_whose_registration_fails_still_watches() {
    let fleet = Fleet::start(1);
    let (holder, waiter) = (fleet.patient_manager().await, fleet.patient_manager().await);
    let (held, server) = (
        holder.lock("k").acquire().await.unwrap(),
        &fleet.servers()[0],
    );
    server.command::<()>(&["LPUSH", WAITERS, "another type"]);
    let waiting = tokio::spawn(waiter.lock("k").wait(DEADLINE).acquire());
    eventually(DEADLINE, "the key is tracked", || {
        server
            .command::<String>(&["INFO", "stats"])
            .contains("tracking_total_keys:1")
    })
    .await;
    held.release().await.unwrap();
    drop(waiting.await.unwrap().unwrap());
}

#[tokio::test]
async fn a_semaphore_notices_a_release_by_its_own_process() {
    const FIRST_POLL: Duration = Duration::from_millis(125);
    let fleet = Fleet::start(1);
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    let permit = || locks.lock("k").permits(2).wait(DEADLINE).acquire();
    let _other = permit().await.unwrap();
    // A busy machine delays some rounds, but a call that misses the release is late in all of them.
    eventually_async(
        DEADLINE,
        "a call gets the permit before it polls",
        || async {
            let held = permit().await.unwrap();
            // A younger permit would be handed over without a release.
            sleep(Duration::from_millis(60)).await;
            server.command::<()>(&["DEL", WAITERS]);
            let (started, waiting) = (Instant::now(), tokio::spawn(permit()));
            eventually(DEADLINE, "the call waits", || server.exists(WAITERS)).await;
            held.release().await.unwrap();
            let _next = waiting.await.unwrap().unwrap();
            started.elapsed() < FIRST_POLL
        },
    )
    .await;
}

#[tokio::test]
async fn the_only_waiter_for_a_permit_watches_a_majority() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    occupy(&fleet);
    for server in fleet.servers() {
        server.reset_command_stats();
    }
    tokio::spawn(locks.lock("k").permits(2).wait_forever().acquire());
    // A survey ends with a majority, so it may leave out any one node. The first node also counts the registrations.
    eventually(DEADLINE, "a second node keeps up with the first", || {
        // Each change wakes the waiter for another survey.
        occupy(&fleet);
        let watches = |server| calls(server, "client|caching") + calls(server, "client");
        let mut watches: Vec<_> = fleet.servers().iter().map(watches).collect();
        watches.sort_unstable();
        watches[2] >= 60 && watches[1] > watches[2] / 2
    })
    .await;
}

#[tokio::test]
async fn standbys_make_no_attempts_while_the_leader_lacks_the_first_node() {
    let fleet = Fleet::start(5);
    let standbys = join_all((0..10).map(|_| fleet.patient_manager())).await;
    occupy(&fleet);
    let first = first_node(&fleet).await;
    free(first);
    first.reset_command_stats();
    let mut terms = JoinSet::new();
    for locks in standbys {
        terms.spawn(async move { locks.lead("k").run(|_| async {}).await });
    }
    eventually_async(
        DEADLINE,
        "the free node gets no attempt for a second",
        || async {
            let before = calls(first, "set");
            sleep(Duration::from_secs(1)).await;
            before >= 10 && calls(first, "set") == before
        },
    )
    .await;
    assert!(terms.try_join_next().is_none());
    fleet.servers().iter().for_each(free);
    timeout(DEADLINE, terms.join_next())
        .await
        .unwrap()
        .unwrap()
        .unwrap()
        .unwrap();
}

mod heavy {
    use super::*;
    use lock_tests::{Mode, Recorder};
    use std::collections::BTreeSet;

    /// Servers pause, connections break and calls give up, while the list of waiters is full.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn each_replica_of_a_crowd_is_served_under_random_faults() {
        const REPLICAS: usize = 40;
        let (fleet, record) = (Fleet::start(5).behind_proxies(), Recorder::new());
        let mut callers = JoinSet::new();
        let replicas = join_all((0..REPLICAS).map(|_| fleet.patient_manager())).await;
        for (replica, locks) in replicas.into_iter().enumerate() {
            let record = record.clone();
            callers.spawn(async move {
                loop {
                    let lock = KINDS[replica % 2](&locks).ttl(Duration::from_secs(10));
                    let call = lock
                        .wait(Duration::from_millis(fastrand::u64(1..5000)))
                        .run(|_| async {
                            let _inside = record.enter("k", &replica.to_string());
                            sleep(Duration::from_millis(20)).await;
                        });
                    drop(call.await);
                }
            });
        }
        let (started, mut full_lists) = (Instant::now(), 0);
        let winners = || {
            record
                .events()
                .into_iter()
                .map(|it| it.owner)
                .collect::<BTreeSet<_>>()
                .len()
        };
        while full_lists < 10 * lock_tests::effort() || winners() < REPLICAS {
            assert!(
                started.elapsed() < 12 * DEADLINE,
                "{full_lists} full lists, {} served",
                winners()
            );
            let (server, proxy) = (
                &fleet.servers()[fastrand::usize(..5)],
                &fleet.proxies()[fastrand::usize(..5)],
            );
            server.pause();
            proxy.set(Mode::Refuse);
            sleep(Duration::from_millis(fastrand::u64(..300))).await;
            server.resume();
            proxy.set(Mode::Pass);
            sleep(Duration::from_millis(fastrand::u64(..500))).await;
            if fleet
                .values(WAITERS)
                .iter()
                .flatten()
                .any(|list| list.matches('-').count() == 8)
            {
                full_lists += 1;
            }
        }
        callers.shutdown().await;
        record.assert_exclusive("k");
        fleet.assert_no_waiters().await;
    }
}

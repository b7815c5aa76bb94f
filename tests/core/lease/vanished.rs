//! A holder reports a lock that a majority of the nodes did not have, and its function continues.

use lock_runtime::{Lease, LockManager, LockRequest};
use lock_tests::{DEADLINE, Fleet, Mode, RedisServer, eventually, logs};
use std::sync::Arc;
use std::time::Duration;

const TTL: Duration = Duration::from_mins(1);
const REPORT: &str = "lock vanished from Redis";

#[derive(Clone, Copy, Debug)]
enum Kind {
    Plain,
    Background,
    Keys,
    Permit,
    Kept,
    Job,
    Result,
    Dropped,
    Leader,
}

impl Kind {
    const ALL: [Self; 9] = [
        Self::Plain,
        Self::Background,
        Self::Keys,
        Self::Permit,
        Self::Kept,
        Self::Job,
        Self::Result,
        Self::Dropped,
        Self::Leader,
    ];

    /// Holds the lock `key` during `fault`, renews it if `renews` is set, and asserts that the call succeeds.
    async fn call(
        self,
        locks: &LockManager,
        key: &'static str,
        renews: bool,
        fault: impl Fn() + Clone + Send + Sync + 'static,
    ) {
        let request = match self {
            Self::Keys => locks.lock_all([key.to_owned(), format!("{key}:2")]),
            _ => locks.lock(key),
        };
        let request = request.name(key).ttl(TTL).wait(DEADLINE);
        let in_term = fault.clone();
        let body = move |lease: Arc<Lease>| async move {
            fault();
            if renews { lease.extend().await } else { Ok(()) }
        };
        let outcome = match self {
            Self::Plain | Self::Keys => request.run(body).await,
            Self::Background => request.release_in_background().run(body).await,
            Self::Permit => request.permits(1).run(body).await,
            Self::Kept => request.hold_at_least(TTL).run(body).await,
            Self::Job => request.every(10 * TTL).run(body).await,
            Self::Result => Box::pin(request.remember(TTL).run(body))
                .await
                .map(|it| it.map(drop)),
            Self::Dropped => Ok(body(Arc::new(request.acquire().await.unwrap())).await),
            Self::Leader => {
                let lead = locks.lead(key).name(key).run(move |term| {
                    in_term();
                    async move {
                        if renews {
                            term.lease().extend().await.unwrap();
                        }
                    }
                });
                lead.await.map(Ok)
            }
        };
        outcome.unwrap().unwrap();
    }
}

fn reports_of(name: &str) -> usize {
    lock_runtime::__private::flush_logs(DEADLINE);
    let log = logs::captured();
    log.lines()
        .filter(|line| line.contains(REPORT) && line.contains(name))
        .count()
}

/// Waits for all responses to the manager's releases, and returns its number of lost locks.
async fn losses(locks: &LockManager) -> u64 {
    assert_eq!(locks.shutdown(DEADLINE).await.left, 0);
    locks.stats().lost
}

fn request(locks: &LockManager) -> LockRequest {
    locks.lock("k").ttl(TTL).wait(DEADLINE)
}

async fn hold_on_all(fleet: &Fleet, locks: &LockManager) -> Lease {
    let lease = request(locks).acquire().await.unwrap();
    // A renewal also reaches a node that was still connecting.
    lock_tests::eventually_async(DEADLINE, "all nodes have the lock", || async {
        lease.extend().await.unwrap();
        fleet.nodes_with("k") == fleet.servers().len()
    })
    .await;
    lease
}

#[tokio::test]
async fn each_kind_of_call_reports_a_flush_once() {
    logs::capture();
    let fleet = Arc::new(Fleet::start(1));
    for kind in Kind::ALL {
        for (flushes, renews) in [(false, true), (true, false), (true, true)] {
            let name: &str = format!("{kind:?}-{flushes}-{renews}").leak();
            let locks = fleet.patient_manager().await;
            let fleet = Arc::clone(&fleet);
            let fault = move || {
                fleet.servers()[0].command::<()>(&["SCRIPT", "FLUSH"]);
                if flushes {
                    fleet.servers()[0].flush();
                }
            };
            Box::pin(kind.call(&locks, name, renews, fault)).await;
            assert_eq!(losses(&locks).await, u64::from(flushes), "{name}");
            assert_eq!(reports_of(name), usize::from(flushes), "{name}");
        }
    }
}

#[tokio::test]
async fn another_owner_counts_even_after_the_renewal_is_decided() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let lease = hold_on_all(&fleet, &locks).await;
    fleet.servers()[0].command::<()>(&["DEL", "k"]);
    fleet.servers()[1].command::<()>(&["SET", "k", "another client"]);
    fleet.servers()[1].pause();
    lease.extend().await.unwrap();
    assert_eq!(locks.stats().lost, 0);
    fleet.servers()[1].resume();
    eventually(DEADLINE, "the loss is counted", || locks.stats().lost == 1).await;
    assert!(!lease.is_lost());
}

#[tokio::test]
async fn a_slow_node_counts_even_after_the_result_was_proposed_again() {
    let fleet = Arc::new(Fleet::start(3));
    let locks = fleet.patient_manager().await;
    // A release that is resent after `NOSCRIPT` would follow the second proposal.
    Box::pin(Kind::Result.call(&locks, "first", false, || ())).await;
    eventually(DEADLINE, "all nodes have the script", || {
        fleet.nodes_with("{first}:lock-result") == 3
    })
    .await;
    drop(hold_on_all(&fleet, &locks).await);
    let in_body = Arc::clone(&fleet);
    let fault = move || {
        lock_tests::eventually_blocking(DEADLINE, "all nodes have the lock", || {
            in_body.nodes_with("pay") == 3
        });
        let servers = in_body.servers();
        for server in servers {
            server.command::<()>(&["SET", "{pay}:fence", "4000000000000000"]);
        }
        for server in &servers[..2] {
            server.command::<()>(&["DEL", "pay"]);
        }
        servers[1].pause();
    };
    Box::pin(Kind::Result.call(&locks, "pay", false, fault)).await;
    assert_eq!(locks.stats().lost, 0);
    fleet.servers()[1].resume();
    assert_eq!(losses(&locks).await, 1);
}

#[tokio::test]
async fn minorities_of_different_rounds_do_not_add_up() {
    let fleet = Fleet::start(3);
    let locks = fleet.patient_manager().await;
    let lease = hold_on_all(&fleet, &locks).await;
    for server in fleet.servers() {
        server.command::<()>(&["DEL", "k"]);
        lease.extend().await.unwrap();
        // The renewal waits only for a majority. `inspect` waits for every node, so the next `DEL` cannot overtake it.
        locks.inspect("k").await.unwrap();
        eventually(DEADLINE, "the lock is restored", || server.exists("k")).await;
    }
    drop(lease);
    assert_eq!(losses(&locks).await, 0);
}

#[tokio::test]
async fn a_call_that_is_later_lost_counts_once() {
    let fleet = Fleet::start(1);
    let locks = fleet.patient_manager().await;
    let lease = hold_on_all(&fleet, &locks).await;
    fleet.servers().iter().for_each(RedisServer::flush);
    lease.extend().await.unwrap();
    assert_eq!(locks.stats().lost, 1);
    drop(locks.force_release("k").await.unwrap());
    lease.extend().await.unwrap_err();
    drop(lease);
    assert_eq!(losses(&locks).await, 1);
}

#[tokio::test]
async fn a_forced_release_is_not_reported() {
    let fleet = Arc::new(Fleet::start(1));
    let locks = fleet.patient_manager().await;
    for kind in Kind::ALL {
        let key: &str = format!("{kind:?}").leak();
        let fleet = Arc::clone(&fleet);
        let force = move || {
            let server = &fleet.servers()[0];
            let tombstone = format!("forced:{}", server.get(key).unwrap());
            server.command::<()>(&["SET", key, &tombstone, "KEEPTTL"]);
        };
        Box::pin(kind.call(&locks, key, false, force)).await;
    }
    assert_eq!(losses(&locks).await, 0);
}

#[tokio::test]
async fn a_resent_release_is_not_reported() {
    let fleet = Fleet::start(1).behind_proxies();
    let locks = fleet.patient_manager().await;
    let lease = hold_on_all(&fleet, &locks).await;
    fleet.proxies()[0].set(Mode::DropAnswers);
    drop(lease);
    fleet.assert_no_keys("k").await;
    fleet.proxies()[0].set(Mode::Refuse);
    fleet.proxies()[0].set(Mode::Pass);
    assert_eq!(losses(&locks).await, 0);
}

#[tokio::test]
async fn a_release_that_is_executed_after_the_deadline_is_not_reported() {
    let ttl = Duration::from_secs(2);
    let fleet = Fleet::start(1);
    let locks = fleet.patient_manager().await;
    let lease = request(&locks).ttl(ttl).acquire().await.unwrap();
    fleet.servers()[0].pause();
    drop(lease);
    let before = locks.stats().lost;
    tokio::time::sleep(ttl).await;
    fleet.servers()[0].resume();
    assert_eq!(losses(&locks).await, before);
}

#[tokio::test]
async fn a_burst_of_queued_releases_is_counted() {
    let fleet = Fleet::start(1);
    let locks = fleet.patient_manager().await;
    let requests = (0..2500).map(|number| {
        locks
            .lock(number.to_string())
            .ttl(TTL)
            .wait(DEADLINE)
            .acquire()
    });
    let leases = futures_util::future::try_join_all(requests).await.unwrap();
    fleet.servers()[0].flush();
    fleet.servers()[0].pause();
    drop(leases);
    fleet.servers()[0].resume();
    assert_eq!(losses(&locks).await, 2500);
}

#[tokio::test]
async fn the_report_names_a_command_of_the_application_as_a_cause() {
    logs::capture();
    let fleet = Fleet::start(1);
    let locks = fleet.patient_manager().await;

    let evict_cache = async |_| fleet.servers()[0].command::<()>(&["DEL", "k"]);
    request(&locks).run(evict_cache).await.unwrap();

    assert_eq!(losses(&locks).await, 1);
    assert_eq!(
        reports_of("a command of your application on the same key"),
        1
    );
}

//! A node that restarts may have lost locks. It has no vote until all these locks have expired.
//!
//! The tests kill nodes, and restart them without their data or with their append-only file.

use super::{OTHER_CLIENT, abstention, acquire_after_abstentions, occupy};
use lock_runtime::{Lease, LockError, LockManager, LockRequest};
use lock_tests::fleet::{MARKER, voting_incarnation};
use lock_tests::server::Options;
use lock_tests::version::acquire_command;
use lock_tests::{
    DEADLINE, Disk, Fleet, Mode, Recorder, RedisServer, eventually, eventually_async, ready,
};
use std::assert_matches;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::oneshot;

/// A restarted node has no vote for this long.
const MAX_TTL: Duration = Duration::from_secs(4);

/// How often the nodes write their data to disk.
#[derive(Clone, Copy, Debug)]
enum Persistence {
    Off,
    EverySecond,
    Always,
}

impl Persistence {
    fn options(self) -> Options {
        let options = RedisServer::options();
        match self {
            Self::Off => options,
            Self::EverySecond => options.append_only("everysec"),
            Self::Always => options.append_only("always"),
        }
    }

    fn disk(self) -> Disk {
        match self {
            Self::Off => Disk::Lose,
            Self::EverySecond | Self::Always => Disk::Keep,
        }
    }

    /// Five nodes that already have their votes.
    async fn fleet(self) -> Fleet {
        let fleet = Fleet::of((0..5).map(|_| self.options())).behind_proxies();
        fleet.bootstrap().await;
        fleet
    }
}

async fn manager(fleet: &Fleet) -> LockManager {
    let builder = fleet.builder().max_ttl(MAX_TTL);
    let locks = builder.node_timeout(MAX_TTL / 4).build().unwrap();
    ready(&locks).await;
    locks
}

/// Acquires the lock `k` on A, B and C, kills C, and leaves D and E free. Returns the lease, and the time just before its
/// request. The lock expires on A and B one TTL after that at the earliest, and a majority then no longer needs C.
async fn acquire_and_kill_c(fleet: &Fleet, request: LockRequest) -> (Lease, Instant) {
    let d_and_e = &fleet.servers()[3..];
    occupy(d_and_e, "k");
    d_and_e.iter().for_each(RedisServer::reset_command_stats);
    end_of_second().await;
    let requested = Instant::now();
    let lease = request.acquire().await.expect("free on A, B and C");
    fleet.servers()[2].kill();
    for server in d_and_e {
        // A call returns as soon as a majority has answered. A request that is still on its way would take a free key.
        eventually(DEADLINE, "D and E have refused the lock", || {
            server.command_stats().contains_key(acquire_command())
        })
        .await;
        assert_eq!(server.get("k").as_deref(), Some(OTHER_CLIENT));
        let _: u64 = server.command(&["DEL", "k"]);
    }
    (lease, requested)
}

/// A manager that is connected to all nodes. [`ready`] only waits for a majority.
async fn connected_manager(fleet: &Fleet) -> LockManager {
    let locks = manager(fleet).await;
    let lease = locks
        .lock("first")
        .ttl(MAX_TTL)
        .wait(DEADLINE)
        .acquire()
        .await;
    let lease = lease.expect("free");
    eventually(DEADLINE, "all nodes have the lock", || {
        fleet.nodes_with("first") == 5
    })
    .await;
    drop(lease);
    fleet.assert_no_keys("first").await;
    locks
}

/// Waits until the current second of the wall clock is nearly over.
///
/// A server reports its uptime in whole seconds of the wall clock. If it starts now, it soon reports a second too much.
async fn end_of_second() {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let millis = (1700 - now.unwrap().subsec_millis()) % 1000;
    tokio::time::sleep(Duration::from_millis(millis.into())).await;
}

fn info<T: redis::FromRedisValue>(server: &RedisServer, field: &str) -> Option<T> {
    let info: redis::InfoDict = server.command(&["INFO", "server"]);
    info.get(field)
}

/// Clients that connect after this get an uptime that is too long. See [`end_of_second`].
async fn reports_uptime(server: &RedisServer) {
    eventually(DEADLINE, "the uptime is at least a second", || {
        info::<u64>(server, "uptime_in_seconds") > Some(0)
    })
    .await;
}

/// When a server gets its vote, a manager stores the `run_id` of the server in it.
fn has_vote(server: &RedisServer) -> bool {
    let run_id: Option<String> = info(server, "run_id");
    run_id.is_some() && voting_incarnation(server) == run_id
}

/// A, B and C grant a lease. C restarts, and D and E are free, so a second client needs only the vote of C.
async fn a_restarted_node_respects_a_lease(persistence: Persistence) {
    let fleet = persistence.fleet().await;
    let c = &fleet.servers()[2];
    let holder = connected_manager(&fleet).await;
    let request = holder.lock("k").ttl(MAX_TTL).extend(false);
    let (lease, requested) = acquire_and_kill_c(&fleet, request).await;
    c.restart(persistence.disk()).await;
    reports_uptime(c).await;

    let rival = manager(&fleet).await;
    let name = fleet.proxies()[2].name();
    let (next, abstentions) =
        acquire_after_abstentions(async || rival.clone(), &name, requested, MAX_TTL).await;
    assert!(
        lease.is_lost(),
        "{persistence:?}: two holders, the first one for another {:?}",
        lease.remaining()
    );

    assert!(
        abstentions.is_sorted_by(|one, next| one >= next),
        "{abstentions:?}"
    );
    next.release().await.expect("released");
    drop(lease);
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn a_restarted_node_respects_a_lease_that_it_lost() {
    a_restarted_node_respects_a_lease(Persistence::Off).await;
}

#[tokio::test]
async fn a_restarted_node_respects_a_lease_that_is_on_disk() {
    a_restarted_node_respects_a_lease(Persistence::Always).await;
}

#[tokio::test]
async fn a_restarted_node_respects_a_lease_that_may_be_on_disk() {
    a_restarted_node_respects_a_lease(Persistence::EverySecond).await;
}

/// Another client holds A and B, so callers need the vote of C, which restarts.
#[tokio::test]
async fn a_restarted_node_has_no_vote_for_max_ttl() {
    for persistence in [Persistence::Off, Persistence::EverySecond] {
        let fleet = persistence.fleet().await;
        let old_client = manager(&fleet).await;
        occupy(&fleet.servers()[..2], "k");
        end_of_second().await;
        let killed = Instant::now();
        fleet.servers()[2].kill();
        fleet.servers()[2].restart(persistence.disk()).await;
        reports_uptime(&fleet.servers()[2]).await;
        let new_client = manager(&fleet).await;
        let request = |locks: &LockManager| locks.lock("k").ttl(MAX_TTL).wait(DEADLINE).acquire();
        let (lease, client) = tokio::select! {
            lease = request(&old_client) => (lease, "old"),
            lease = request(&new_client) => (lease, "new"),
        };
        let lease = lease.expect("C, D and E vote");
        let elapsed = killed.elapsed();
        assert!(
            elapsed >= MAX_TTL,
            "{persistence:?}: C voted for the {client} client {elapsed:?} after it was killed"
        );
        lease.release().await.expect("released");
    }
}

async fn a_renewal_restores_the_lock(persistence: Persistence) {
    let fleet = persistence.fleet().await;
    let holder = connected_manager(&fleet).await;
    let (lease, _) = acquire_and_kill_c(&fleet, holder.lock("k").ttl(MAX_TTL)).await;
    let token = fleet.servers()[0].get("k");
    fleet.servers()[2].restart(persistence.disk()).await;
    let rival = manager(&fleet).await;
    let waiting = tokio::spawn(rival.lock("k").ttl(MAX_TTL).wait_forever().acquire());

    eventually(DEADLINE, "all nodes have the lock again", || {
        let values = fleet.values("k");
        if values.iter().all(|value| *value == token) {
            Ok(())
        } else {
            Err(format!("{values:?}, not {token:?}"))
        }
    })
    .await;
    eventually(DEADLINE, "C has a vote again", || {
        has_vote(&fleet.servers()[2])
    })
    .await;
    assert!(!lease.is_lost());
    assert!(!waiting.is_finished(), "there are two holders");
    assert_eq!(holder.stats().lost, 0);
    lease.release().await.expect("released");
    let lease = waiting.await.unwrap().expect("acquired");
    lease.release().await.expect("released");
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn a_renewal_restores_the_lock_on_a_node_without_data() {
    a_renewal_restores_the_lock(Persistence::Off).await;
}

#[tokio::test]
async fn a_renewal_restores_the_lock_on_a_node_with_data_on_disk() {
    a_renewal_restores_the_lock(Persistence::EverySecond).await;
}

/// `max_ttl` has its default of one minute, so the test fails if a new node has to wait for it.
#[tokio::test]
async fn a_new_deployment_votes_at_once() {
    let fleet = Fleet::start(5);
    let first = fleet.manager();
    let request = |locks: &LockManager, key: &str| locks.lock(key).ttl(DEADLINE).wait(DEADLINE);
    let lease = request(&first, "first").acquire().await;
    let lease = lease.expect("all nodes vote");
    let second = fleet.manager();
    let later = request(&second, "later").acquire().await;
    let later = later.expect("all nodes vote for later clients too");
    lease.release().await.expect("released");
    later.release().await.expect("released");
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn a_new_deployment_votes_at_once_for_clients_that_start_together() {
    for round in 0..3 {
        let fleet = Fleet::start(5);
        let managers: Vec<_> = (0..4).map(|_| fleet.manager()).collect();
        let acquired = managers.iter().enumerate().map(|(index, locks)| {
            let key = format!("{round}:{index}");
            locks.lock(key).ttl(DEADLINE).wait(DEADLINE).acquire()
        });
        for lease in futures_util::future::join_all(acquired).await {
            let lease = lease.expect("all nodes vote");
            lease.release().await.expect("released");
        }
        fleet.assert_no_keys("*").await;
    }
}

/// The node that does not answer may be the only one that still has data of an old deployment.
#[tokio::test]
async fn a_deployment_counts_as_new_only_if_all_nodes_answer() {
    let fleet = Fleet::start(5).behind_proxies();
    fleet.proxies()[4].set(Mode::Refuse);
    let locks = fleet.manager();
    eventually(DEADLINE, "the other nodes are connected", || {
        let open = fleet
            .proxies()
            .iter()
            .map(lock_tests::Proxy::open_connections);
        open.sum::<u64>() == 4
    })
    .await;
    assert!(!locks.ready().await, "ready without a quorum");
    let error = locks.lock("k").ttl(DEADLINE).acquire().await;
    let error = error.expect_err("no node has a vote yet");
    assert_matches!(error, LockError::NoQuorum { .. });
    let nodes = fleet.proxies().iter();
    let abstentions = nodes.filter_map(|node| abstention(&error, &node.name()));
    assert!(abstentions.count() >= 2, "{error}");

    fleet.proxies()[4].set(Mode::Pass);
    let lease = locks.lock("k").ttl(DEADLINE).wait(DEADLINE).acquire().await;
    let lease = lease.expect("all nodes answer, and all are new");
    lease.release().await.expect("released");
}

/// A job holds the lock while all nodes restart one after the other. Another client waits for the lock all the time.
async fn a_lock_survives_a_rolling_restart(persistence: Persistence) {
    let fleet = persistence.fleet().await;
    let (ours, theirs) = (connected_manager(&fleet).await, manager(&fleet).await);
    let record = Recorder::new();
    let (send_started, started) = oneshot::channel();
    let (finish, finished) = oneshot::channel::<()>();
    let job = {
        let (record, request) = (record.clone(), ours.lock("k").ttl(MAX_TTL));
        tokio::spawn(request.run(|_| async move {
            let inside = record.enter("k", "job");
            send_started.send(()).expect("the test waits for this");
            finished.await.expect("the test sends this");
            inside.step("finished");
            "done"
        }))
    };
    started.await.expect("free");
    eventually(DEADLINE, "all nodes have the lock", || {
        fleet.nodes_with("k") == 5
    })
    .await;
    let rival = {
        let (record, request) = (record.clone(), theirs.lock("k").ttl(MAX_TTL).wait_forever());
        tokio::spawn(request.run(|_| async move { drop(record.enter("k", "rival")) }))
    };
    for server in fleet.servers() {
        server.restart(persistence.disk()).await;
        eventually(DEADLINE, "a restarted node has a vote again", || {
            assert!(!job.is_finished(), "the job was stopped\n{record}");
            has_vote(server)
        })
        .await;
    }
    assert_eq!(record.holders("k"), ["job"]);
    finish.send(()).expect("the job waits for this");
    assert_eq!(job.await.unwrap().expect("not lost"), "done");
    rival.await.unwrap().expect("acquired");
    assert_eq!(record.assert_exclusive("k"), 2);
    assert_eq!(ours.stats().lost, 0);
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn a_lock_survives_a_rolling_restart_without_persistence() {
    a_lock_survives_a_rolling_restart(Persistence::Off).await;
}

#[tokio::test]
async fn a_lock_survives_a_rolling_restart_with_an_append_only_file() {
    a_lock_survives_a_rolling_restart(Persistence::EverySecond).await;
}

/// With one node, there is no quorum to protect. Locks on its disk are still held.
#[tokio::test]
async fn a_single_node_votes_at_once_after_a_restart() {
    let fleet = Fleet::of([Persistence::Always.options()]);
    let locks = fleet.manager();
    let request = || locks.lock("k").ttl(DEADLINE * 2).wait(DEADLINE);
    let lease = request().acquire().await.expect("free");
    fleet.servers()[0].restart(Disk::Keep).await;
    ready(&locks).await;
    let busy = locks.lock("k").ttl(DEADLINE).acquire().await;
    assert!(busy.expect_err("the lock is on disk").is_busy());
    lease.release().await.expect("released");

    let lease = request().acquire().await.expect("free again");
    fleet.servers()[0].restart(Disk::Lose).await;
    let rival = fleet.manager();
    let other = rival.lock("other").ttl(DEADLINE).wait(DEADLINE).acquire();
    let other = other.await.expect("the node votes");
    other.release().await.expect("released");
    drop(lease);
    assert!(!fleet.servers()[0].exists(MARKER));
    fleet.assert_no_keys("*").await;
}

/// A client with a majority does not grant more votes itself, but it uses those that other clients grant.
#[tokio::test]
async fn a_client_uses_a_vote_that_another_client_granted() {
    let fleet = Fleet::start(5).behind_proxies();
    fleet.proxies()[4].set(Mode::Refuse);
    let locks = fleet.manager();
    assert!(!locks.ready().await, "ready without a quorum");
    let grant_vote = |server: &RedisServer| {
        let run_id: String = info(server, "run_id").expect("a run_id");
        let _: String = server.command(&["SET", MARKER, &run_id]);
    };
    let [first, second, third, fourth, _] = fleet.servers() else {
        unreachable!("five servers");
    };
    for server in [first, second, third] {
        grant_vote(server);
    }
    ready(&locks).await;
    grant_vote(fourth);
    eventually_async(DEADLINE, "the fourth node votes too", || async {
        let lease = locks.lock("k").ttl(DEADLINE).acquire().await;
        let lease = lease.expect("three of five nodes vote");
        let has_key = fourth.get("k").is_some();
        lease.release().await.expect("released");
        has_key
    })
    .await;
}

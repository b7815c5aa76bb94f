//! All nodes fail at once. If they lose their data too, only a process that knew them can tell them from new ones.

use super::{acquire_after_restart, acquire_in_time, process_with_max_ttl, start};
use futures_util::future::join_all;
use lock_runtime::{Lease, LockManager, Vote};
use lock_tests::fleet::MARKER;
use lock_tests::{DEADLINE, Disk, Fleet, Mode, RedisServer, eventually, eventually_async};
use std::time::{Duration, Instant};

const MAX_TTL: Duration = Duration::from_secs(3);

async fn start_holder(fleet: &Fleet, max_ttl: Duration) -> (LockManager, Lease) {
    fleet.bootstrap().await;
    let holder = start(process_with_max_ttl(fleet.servers(), max_ttl)).await;
    let lease = acquire_in_time(&holder, "k", max_ttl).await;
    (holder, lease)
}

fn kill(servers: &[RedisServer]) -> Instant {
    servers.iter().for_each(RedisServer::kill);
    Instant::now()
}

async fn restart(servers: &[RedisServer], disk: Disk) {
    join_all(servers.iter().map(|server| server.restart(disk))).await;
}

/// Longer than a test.
const LONG_MAX_TTL: Duration = Duration::from_mins(10);

/// All nodes restart without their data, while the process of a holder cannot reach them.
async fn lose_data_unnoticed() -> (Fleet, LockManager, Lease) {
    let fleet = Fleet::start(5).behind_proxies();
    fleet.bootstrap().await;
    let holder = start(fleet.builder().max_ttl(LONG_MAX_TTL)).await;
    let lease = acquire_in_time(&holder, "k", LONG_MAX_TTL).await;
    set_proxies(&fleet, &Mode::Refuse);
    kill(fleet.servers());
    restart(fleet.servers(), Disk::Lose).await;
    (fleet, holder, lease)
}

fn set_proxies(fleet: &Fleet, mode: &Mode) {
    for proxy in fleet.proxies() {
        proxy.set(mode.clone());
    }
}

async fn assert_no_votes(locks: &LockManager) {
    eventually_async(
        DEADLINE,
        "most nodes are connected, and have no vote",
        || async {
            let result = locks.lock("other").ttl(DEADLINE).acquire().await;
            let error = result.expect_err("the restarted nodes voted");
            let votes = error.votes().iter();
            votes
                .filter(|vote| matches!(vote.vote, Vote::Abstains(_)))
                .count()
                >= 3
        },
    )
    .await;
}

#[tokio::test]
async fn a_process_that_knew_the_nodes_waits_and_makes_new_processes_wait() {
    let (fleet, holder, _lease) = lose_data_unnoticed().await;
    set_proxies(&fleet, &Mode::Pass);
    assert_no_votes(&holder).await;
    eventually(DEADLINE, "the nodes store that they are not new", || {
        fleet.nodes_with(MARKER) >= 3
    })
    .await;
    assert_no_votes(&holder).await;
    assert_no_votes(&fleet.manager()).await;
}

#[tokio::test]
async fn a_process_that_knew_the_nodes_waits_even_if_a_new_process_took_them_for_new() {
    let (fleet, holder, _lease) = lose_data_unnoticed().await;
    fleet.bootstrap().await;
    set_proxies(&fleet, &Mode::Pass);
    assert_no_votes(&holder).await;
}

/// The votes of new nodes count at once, even if a process still holds a lock that the nodes have lost.
#[tokio::test]
async fn if_all_nodes_lose_their_data_a_lock_can_have_two_holders() {
    let (fleet, _holder, lease) = lose_data_unnoticed().await;
    let max_ttl = LONG_MAX_TTL;
    let rival = start(process_with_max_ttl(fleet.servers(), max_ttl)).await;
    let second = rival.lock("k").ttl(max_ttl).acquire().await;
    let second = second.expect("the nodes have lost the first lock");
    assert!(!lease.is_lost(), "the first holder lost the lock");
    second.release().await.expect("the lock is released");
}

/// After a restart of the first `restarted` nodes, a rival gets the lock only when the old lease has expired.
async fn assert_one_holder(fleet: Fleet, disk: Disk, restarted: usize) {
    let (_process, lease) = start_holder(&fleet, MAX_TTL).await;
    let killed = kill(fleet.servers());
    restart(&fleet.servers()[..restarted], disk).await;
    let rival = process_with_max_ttl(fleet.servers(), MAX_TTL);
    let rival = rival.build().unwrap();
    let second = acquire_after_restart(&rival, &fleet.servers()[0], MAX_TTL, killed).await;
    assert!(lease.is_lost(), "{:?} remaining", lease.remaining());
    assert!(killed.elapsed() >= MAX_TTL);
    second.release().await.expect("the lock is released");
}

#[tokio::test]
async fn while_one_node_stays_down_the_others_are_not_taken_for_new() {
    assert_one_holder(Fleet::start(5), Disk::Lose, 4).await;
}

#[tokio::test]
async fn nodes_with_an_append_only_file_wait_after_a_restart() {
    let options = || RedisServer::options().append_only("everysec");
    let fleet = Fleet::of([options(), options(), options(), options(), options()]);
    assert_one_holder(fleet, Disk::Keep, 5).await;
}

/// Even an old snapshot shows that the nodes have voted before.
#[tokio::test]
async fn nodes_with_an_old_snapshot_wait_after_a_restart() {
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    fleet.servers().iter().for_each(RedisServer::save);
    assert_one_holder(fleet, Disk::Keep, 5).await;
}

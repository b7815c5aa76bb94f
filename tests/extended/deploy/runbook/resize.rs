//! A rollout of another list of nodes. Until it is complete, some processes have the old list and some have the new
//! one.
//!
//! A lock can have two holders if a majority of one list and a majority of the other have no node in common. So the
//! tests let a process hold the lock on each smallest majority of its list. Then a process with the other list tries to
//! get it.

use super::{LONG, occupy, process_with_max_ttl, start, start_with, time_without_vote, vacate};
use futures_util::future::join_all;
use lock_runtime::LockManager;
use lock_tests::{DEADLINE, Fleet, RedisServer, eventually_async};
use std::time::{Duration, Instant};

const THREE: [usize; 3] = [0, 1, 2];
const FOUR: [usize; 4] = [0, 1, 2, 3];
const FIVE: [usize; 5] = [0, 1, 2, 3, 4];

/// The number of majorities that were tried, and how many of them led to two holders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Outcomes {
    pub(super) tried: usize,
    pub(super) two_holders: usize,
}

/// All subsets of this size.
fn subsets(nodes: &[usize], size: usize) -> Vec<Vec<usize>> {
    let subset = |bits: u32| {
        let nodes = nodes.iter().enumerate();
        let chosen = nodes.filter(move |(index, _)| bits & (1 << index) != 0);
        chosen.map(|(_, &node)| node).collect::<Vec<_>>()
    };
    let all = (0..1 << nodes.len()).map(subset);
    all.filter(|subset| subset.len() == size).collect()
}

/// A process with the nodes `held` holds a lock on each smallest majority of running nodes. Each time, a process with
/// the nodes `wanted` tries to get it.
async fn try_each_majority(fleet: &Fleet, held: &[usize], wanted: &[usize]) -> Outcomes {
    let holder = start_with(fleet, held).await;
    let rival = start_with(fleet, wanted).await;
    let is_running = |node: &&usize| fleet.servers()[**node].is_running();
    let running: Vec<usize> = held.iter().filter(is_running).copied().collect();
    let majorities = subsets(&running, held.len() / 2 + 1);
    let tried = majorities.iter().map(|majority| {
        let others = running.iter().filter(|node| !majority.contains(node));
        let others = others.map(|&node| &fleet.servers()[node]).collect();
        has_two_holders(&holder, &rival, others, format!("{held:?}{majority:?}"))
    });
    let outcomes = join_all(tried).await;
    Outcomes {
        tried: outcomes.len(),
        two_holders: outcomes.into_iter().filter(|two| *two).count(),
    }
}

/// The holder gets the lock on all nodes except `others`. Returns whether the rival gets it too.
async fn has_two_holders(
    holder: &LockManager,
    rival: &LockManager,
    others: Vec<&RedisServer>,
    key: String,
) -> bool {
    occupy(others.iter().copied(), &key);
    // A renewal would also write the key to the other nodes.
    let request = holder.lock(&*key).ttl(LONG).extend(false);
    let lease = request.acquire().await;
    let lease = lease.unwrap_or_else(|error| panic!("{key}: {error}"));
    vacate(others, &key).await;
    let second = match rival.lock(&*key).ttl(LONG).acquire().await {
        Ok(second) => Some(second),
        Err(error) if error.is_busy() => None,
        Err(error) => panic!("{key}: neither acquired nor busy: {error}"),
    };
    assert!(!lease.is_lost(), "{key}: the lease expired during the test");
    lease.release().await.expect("the lock is released");
    let has_two_holders = second.is_some();
    if let Some(second) = second {
        second.release().await.expect("the lock is released");
    }
    has_two_holders
}

/// First the holder has the old list, then the new one.
pub(super) async fn try_during_rollout(
    fleet: &Fleet,
    old: &[usize],
    new: &[usize],
) -> [Outcomes; 2] {
    [
        try_each_majority(fleet, old, new).await,
        try_each_majority(fleet, new, old).await,
    ]
}

/// The expected outcomes if a lock never has two holders.
pub(super) const fn one_holder(tried: usize) -> Outcomes {
    Outcomes {
        tried,
        two_holders: 0,
    }
}

#[tokio::test]
async fn if_one_node_is_added_or_removed_a_lock_has_one_holder() {
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    let [three, four, five] = [one_holder(3), one_holder(4), one_holder(10)];
    let first = try_during_rollout(&fleet, &THREE, &FOUR).await;
    assert_eq!(first, [three, four]);
    let second = try_during_rollout(&fleet, &FOUR, &FIVE).await;
    assert_eq!(second, [four, five]);
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn if_two_nodes_are_added_at_once_a_lock_can_have_two_holders() {
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    let [of_three, of_five] = try_during_rollout(&fleet, &THREE, &FIVE).await;
    let outcomes = |tried, two_holders| Outcomes { tried, two_holders };
    assert_eq!(of_three, outcomes(3, 3), "the holder has the old list");
    assert_eq!(of_five, outcomes(10, 3), "the holder has the new list");
    fleet.assert_no_keys("*").await;
}

/// So the operator has to wait for `max_ttl` between two steps, after the last old process is gone.
#[tokio::test]
async fn hold_at_least_of_a_stopped_process_survives_one_step_but_not_two() {
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    let old = start_with(&fleet, &THREE).await;
    occupy([&fleet.servers()[2]], "cron");
    let job = old.lock("cron").ttl(LONG).hold_at_least(LONG);
    job.run(|_| async {}).await.expect("the lock is free");
    vacate([&fleet.servers()[2]], "cron").await;
    let shutdown = old.shutdown(Duration::ZERO).await;
    assert_eq!(shutdown.stopped, 0);
    drop(old);

    let with_four = start_with(&fleet, &FOUR).await;
    let again = with_four.lock("cron").ttl(LONG).acquire().await;
    assert!(again.is_err_and(|error| error.is_busy()), "after one step");
    let with_five = start_with(&fleet, &FIVE).await;
    let again = with_five.lock("cron").ttl(LONG).acquire().await;
    let again = again.expect("two steps later, the nodes do not know the lock");
    again.release().await.expect("the lock is released");
}

/// Three of four nodes must vote. So a new node should start some time before the rollout.
#[tokio::test]
async fn no_old_node_may_fail_until_the_vote_of_a_new_node_counts() {
    let max_ttl = Duration::from_secs(3);
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let new = RedisServer::start();
    let all = || fleet.servers().iter().chain([&new]);
    let locks = start(process_with_max_ttl(all(), max_ttl)).await;
    let request = || locks.lock("k").ttl(max_ttl);
    let lease = request().acquire().await.expect("three old nodes vote");
    lease.release().await.expect("the lock is released");

    fleet.servers()[0].kill();
    let error = request().acquire().await.expect_err("two of four vote");
    assert!(error.is_outage(), "{error}");
    assert!(time_without_vote(&error, &new.name()).is_some(), "{error}");
    let started = Instant::now();
    eventually_async(DEADLINE, "the vote of the new node counts", || async {
        request().acquire().await.map(|_| ())
    })
    .await;
    assert!(started.elapsed() > max_ttl / 3, "{:?}", started.elapsed());
}

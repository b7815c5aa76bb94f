//! Calls with many keys, just after one of them was busy. The clock is paused, so their time counts their round trips.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use tokio::time::{Instant, sleep};

use crate::config::DEFAULT_MAX_TTL;
use crate::context::Context;
use crate::manager::{LockManager, LockRequest, ManagerInner};
use crate::node::{
    Deadline, ForceReleaseRequest, Holder, KeyState, MemoryNode, Node, NodeCommand, Pending,
    ReplyTo, VotingState, WaiterId, Watched,
};
use crate::quorum::{Fences, Quorum};
use crate::runtime::Runtime;
use crate::util::random::{random, seeded};
use crate::util::wall_clock::WallClock;

use super::TTL;

const ROUND_TRIP: Duration = Duration::from_millis(4);

thread_local! {
    /// How many commands the nodes have received.
    static COMMANDS: Cell<usize> = const { Cell::new(0) };
}

/// An in-memory node that each command reaches after a delay.
#[derive(Debug)]
struct Distant {
    node: Arc<dyn Node>,
    delay: fn() -> Duration,
}

impl Node for Distant {
    fn name(&self) -> &Arc<str> {
        self.node.name()
    }

    fn send(&self, request: &Arc<NodeCommand>, reply: ReplyTo) {
        let (node, request) = (Arc::clone(&self.node), Arc::clone(request));
        COMMANDS.set(COMMANDS.get() + 1);
        let delay = sleep((self.delay)());
        tokio::spawn(async move {
            delay.await;
            node.send(&request, reply);
        });
    }

    not_used!();
}

fn manager(nodes: &[MemoryNode], delay: fn() -> Duration) -> LockManager {
    let distant = |node: &MemoryNode| -> Arc<dyn Node> {
        let node = Arc::new(node.connection());
        Arc::new(Distant { node, delay })
    };
    let (nodes, runtime) = (nodes.iter().map(distant).collect(), Runtime::of_caller());
    let quorum = Quorum::new(
        nodes,
        TTL / 10,
        Fences::default(),
        Context::new("", DEFAULT_MAX_TTL, runtime),
    );
    let inner = Arc::new(ManagerInner::new(quorum));
    LockManager { inner }
}

fn nodes(count: usize) -> Vec<MemoryNode> {
    let node = |_| MemoryNode::with_clock(WallClock::starting_now());
    (0..count).map(node).collect()
}

fn item(number: usize) -> String {
    format!("item:{number:04}")
}

fn cart(locks: &LockManager, size: usize) -> LockRequest {
    locks.lock_all((0..size).map(item)).ttl(TTL)
}

/// Makes each of the managers find the item busy, and then frees it.
async fn find_busy(nodes: &[MemoryNode], number: usize, managers: &[&LockManager]) {
    let request = |locks: &LockManager| locks.lock(item(number)).ttl(TTL).acquire();
    let held = request(&manager(nodes, || ROUND_TRIP)).await.expect("free");
    for locks in managers {
        assert!(request(locks).await.expect_err("held").is_busy());
    }
    held.release().await.expect("released");
    sleep(10 * ROUND_TRIP).await;
}

async fn round_trips(request: LockRequest) -> u128 {
    let began = Instant::now();
    let lease = request.acquire().await.expect("free");
    let count = began.elapsed().as_millis() / ROUND_TRIP.as_millis();
    lease.release().await.expect("released");
    sleep(10 * ROUND_TRIP).await;
    count
}

#[tokio::test(start_paused = true)]
async fn after_a_busy_item_the_round_trips_grow_with_the_logarithm_of_the_size() {
    for (count, size) in [(1, 4), (1, 100), (5, 100), (1, 1000)] {
        for busy in [0, size / 2, size - 1] {
            let nodes = nodes(count);
            let locks = manager(&nodes, || ROUND_TRIP);
            let free = round_trips(cart(&locks, size).wait(TTL)).await;

            find_busy(&nodes, busy, &[&locks]).await;
            let after = round_trips(cart(&locks, size).wait(TTL)).await;
            assert!(
                after <= free + u128::from(size.ilog2()),
                "{count}, {size}, {busy}: {free}, {after}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_busy_item_a_cart_of_four_takes_two_round_trips() {
    for busy in 0..4 {
        let nodes = nodes(1);
        let locks = manager(&nodes, || ROUND_TRIP);
        find_busy(&nodes, busy, &[&locks]).await;
        assert_eq!(round_trips(cart(&locks, 4).wait(TTL)).await, 2, "{busy}");
    }
}

/// Lets each replica buy one random cart, and returns the commands that this takes for each item.
async fn commands_per_item(replicas: usize, size: usize, items: u32) -> usize {
    let _seeded = seeded(1);
    let nodes = nodes(1);
    let buy = async |locks: LockManager| {
        let any_item = |_| item((random().unwrap_or(0) % items) as usize);
        let request = locks.lock_all((0..size).map(any_item)).ttl(TTL);
        let lease = request.wait(100 * TTL).acquire().await.expect("its turn");
        sleep(ROUND_TRIP).await;
        lease.release().await.expect("released");
    };

    COMMANDS.set(0);
    let managers = (0..replicas).map(|_| manager(&nodes, || ROUND_TRIP));
    join_all(managers.map(buy)).await;
    COMMANDS.get() / (replicas * size)
}

/// A release wakes every waiter. Without a crowd, an item takes two commands.
#[tokio::test(start_paused = true)]
async fn a_crowd_of_buyers_wastes_few_commands() {
    let commands = commands_per_item(24, 100, 2000).await;
    assert!(commands <= 4, "{commands}");
}

mod stress {
    #[tokio::test(start_paused = true)]
    async fn hundreds_of_buyers_waste_few_commands() {
        let commands = super::commands_per_item(200, 20, 2000).await;
        assert!(commands <= 7, "{commands}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cart_that_waits_for_one_item_leaves_its_later_items_free() {
    let nodes = nodes(1);
    let [locks, other] = [(); 2].map(|()| manager(&nodes, || ROUND_TRIP));
    find_busy(&nodes, 0, &[&locks]).await;
    let stuck = other.lock(item(1)).ttl(TTL).acquire().await.expect("free");

    let waiting = tokio::spawn(cart(&locks, 12).wait(TTL).acquire());
    // The first attempt cannot know which item is busy now.
    sleep(10 * ROUND_TRIP).await;
    for _ in 0..200 {
        let later = other.lock(item(11)).ttl(TTL).acquire().await;
        later.expect("free").release().await.expect("released");
    }

    stuck.release().await.expect("released");
    drop(waiting.await.expect("no panic").expect("free"));
}

#[tokio::test(start_paused = true)]
async fn three_keys_and_a_last_attempt_stay_sequential() {
    let nodes = nodes(1);
    let locks = manager(&nodes, || ROUND_TRIP);
    find_busy(&nodes, 2, &[&locks]).await;

    assert_eq!(round_trips(cart(&locks, 3).wait(TTL)).await, 3);
    assert_eq!(round_trips(cart(&locks, 12)).await, 12);
}

/// If both requested their keys together, each could get some of them, and both would fail.
#[tokio::test(start_paused = true)]
async fn one_of_two_racing_calls_without_wait_gets_all_keys() {
    let _seeded = seeded(1);
    let uneven = || Duration::from_millis(u64::from(1 + random().unwrap_or(0) % 4));
    for count in [1, 5] {
        for round in 0..100 {
            let nodes = nodes(count);
            let [one, other] = [(); 2].map(|()| manager(&nodes, uneven));
            find_busy(&nodes, 11, &[&one, &other]).await;

            let (one, other) = join(cart(&one, 12).acquire(), cart(&other, 12).acquire()).await;
            assert!(
                one.is_ok() != other.is_ok(),
                "{count}, {round}: {one:?}, {other:?}"
            );
        }
    }
}

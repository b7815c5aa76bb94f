//! Waiters avoid a node that responds much later than the majority.

use lock_runtime::{LockManager, LockRequest};
use lock_tests::{DEADLINE, Fleet, Mode, eventually, eventually_async};
use std::time::Duration;

const WAITERS: &str = "{k}:lock-waits";
const PERMITS: [&str; 2] = ["k", "{k}:lock-permit:1"];

const KINDS: [fn(&LockManager) -> LockRequest; 2] =
    [|locks| locks.lock("k"), |locks| locks.lock("k").permits(2)];

fn late(millis: u64) -> Mode {
    Mode::Delay {
        requests: Duration::ZERO,
        answers: Duration::from_millis(millis),
    }
}

fn occupied_fleet() -> Fleet {
    let fleet = Fleet::start(3).behind_proxies();
    for server in fleet.servers() {
        for key in PERMITS {
            server.command::<()>(&["SET", key, "another client"]);
        }
    }
    fleet
}

/// Returns the node on which a new call registers as a waiter.
async fn registration(fleet: &Fleet, call: LockRequest) -> usize {
    fleet.assert_no_waiters().await;
    let waiting = tokio::spawn(call.wait_forever().acquire());
    let node = || fleet.servers().iter().position(|it| it.exists(WAITERS));
    let node = eventually(DEADLINE, "the call registers", node).await;
    waiting.abort();
    node
}

#[tokio::test]
async fn waiters_leave_a_slow_node_and_return_when_it_recovers() {
    for kind in KINDS {
        let fleet = occupied_fleet();
        let locks = fleet.patient_manager().await;
        let first = registration(&fleet, kind(&locks)).await;
        for (mode, is_used) in [(late(300), false), (Mode::Pass, true)] {
            fleet.proxies()[first].set(mode);
            eventually_async(DEADLINE, "the waiters move", || async {
                (registration(&fleet, kind(&locks)).await == first) == is_used
            })
            .await;
        }
    }
}

#[tokio::test]
async fn waiters_stay_on_a_node_that_is_slightly_farther_than_the_others() {
    let fleet = occupied_fleet();
    let locks = fleet.patient_manager().await;
    let first = registration(&fleet, locks.lock("k")).await;
    for (node, proxy) in fleet.proxies().iter().enumerate() {
        proxy.set(late(if node == first { 205 } else { 200 }));
    }
    for _ in 0..5 {
        locks.lock("other").run(|_| async {}).await.unwrap();
    }
    assert_eq!(registration(&fleet, locks.lock("k")).await, first);
}

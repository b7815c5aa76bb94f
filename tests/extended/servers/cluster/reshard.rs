//! A slot moves to another server while calls acquire, renew and release locks in it.

use super::TTL;
use lock_runtime::admin::LockStatus;
use lock_runtime::{Lease, LockManager};
use lock_tests::cluster::Step;
use lock_tests::{Cluster, DEADLINE, eventually};
use std::assert_matches;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

/// The steps of a move, and the time before it (`None`).
const STEPS: [Option<Step>; 5] = [
    None,
    Some(Step::Importing),
    Some(Step::Migrating),
    Some(Step::NewOwnerKnows),
    Some(Step::Done),
];

/// Acquires a lock at each step, and releases it at each later step. The index of a lease contains both steps.
struct Schedule {
    locks: LockManager,
    rival: LockManager,
    held: BTreeMap<(usize, usize), Lease>,
}

impl Schedule {
    fn key(acquired_at: usize, released_at: usize) -> String {
        format!("{{slot}}{acquired_at}-{released_at}")
    }

    /// Renews all leases, and checks that the locks are busy for the rival.
    async fn renew(&self) {
        for ((acquired_at, released_at), lease) in &self.held {
            let key = Self::key(*acquired_at, *released_at);
            let renewed = lease.extend().await;
            renewed.unwrap_or_else(|error| panic!("{key}: {error}"));
            let busy = self.rival.lock(&*key).ttl(TTL).acquire().await;
            let error = busy.expect_err("held");
            assert!(error.is_busy(), "{key}: {error}");
        }
    }

    async fn run(&mut self, cluster: &Cluster, step: usize) {
        for released_at in step..STEPS.len() {
            let key = Self::key(step, released_at);
            let lease = self.locks.lock(&*key).ttl(TTL).acquire().await;
            let lease = lease.unwrap_or_else(|error| panic!("{key}: {error}"));
            self.held.insert((step, released_at), lease);
        }
        self.renew().await;
        for acquired_at in 0..=step {
            let Some(lease) = self.held.remove(&(acquired_at, step)) else {
                continue;
            };
            let key = Self::key(acquired_at, step);
            let result = lease.release().await;
            result.unwrap_or_else(|error| panic!("{key}: {error}"));
            cluster.assert_no_keys(&key).await;
        }
    }
}

/// The new owner had no slots before, so the managers learn its address from a redirect.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_stay_exclusive_at_every_step_of_a_move() {
    let cluster = Cluster::options()
        .primaries(2)
        .without_slots(1)
        .start()
        .await;
    let mut schedule = Schedule {
        locks: cluster.manager().await,
        rival: cluster.manager().await,
        held: BTreeMap::new(),
    };
    schedule.run(&cluster, 0).await;
    let slot = cluster.slot("{slot}");
    let (from, to) = (cluster.owner(slot), &cluster.servers()[2]);
    let mut moved_keys = 0;
    cluster
        .reshard(slot, from, to, async |step| {
            let index = STEPS.iter().position(|known| *known == Some(step));
            if let Some(index) = index {
                schedule.run(&cluster, index).await;
            } else {
                moved_keys += 1;
                schedule.renew().await;
            }
        })
        .await;
    // Two locks from each of the two steps before `Migrating` were still held.
    assert_eq!(moved_keys, 4);
    assert!(schedule.held.is_empty());
    assert_eq!(cluster.owner(slot).name(), to.name());
    cluster.assert_no_keys("*").await;
}

/// The key of a lock and its fencing token move one after the other. Meanwhile, the servers refuse commands that use
/// both keys. A held lock can still be renewed. A free lock can only be acquired after the move.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_held_lock_survives_while_its_fencing_token_is_on_another_server() {
    let cluster = Cluster::start().await;
    let (locks, rival) = (cluster.manager().await, cluster.manager().await);
    let [held, free] = ["{slot}held", "{slot}free"];
    let request = |key| locks.lock(key).ttl(TTL).fenced(true);
    let mut first = 0;
    for _ in 0..2 {
        let lease = request(free).acquire().await.expect("free");
        assert!(lease.fence().expect("it is fenced") > first);
        first = lease.fence().expect("it is fenced");
        lease.release().await.expect("held");
    }
    let lease = request(held).acquire().await.expect("free");

    let slot = cluster.slot(held);
    let (from, to) = (cluster.owner(slot), cluster.another(held));
    let mut waiting = None;
    cluster
        .reshard(slot, from, to, async |step| {
            if step == Step::Migrating {
                let port = to.port().to_string();
                for key in [held, "{slot}free:fence"] {
                    from.command::<()>(&["MIGRATE", "127.0.0.1", &port, key, "0", "5000"]);
                }
                assert_eq!(from.keys("*"), ["{slot}held:fence"]);
                let remaining = || {
                    to.command::<()>(&["ASKING"]);
                    to.pttl(held)
                };
                let threshold = i64::try_from(TTL.as_millis()).expect("short") - 1000;
                eventually(DEADLINE, "a second has passed", || remaining() < threshold).await;
                lease.extend().await.expect("held");
                assert!(remaining() > threshold, "not renewed: {}", remaining());
                let busy = rival.lock(held).ttl(TTL).acquire().await;
                assert!(busy.expect_err("held").is_busy());
                let seen = rival.inspect(held).await.expect("a key");
                assert_matches!(seen.status(), LockStatus::Held { .. }, "{seen}");

                let refused = request(free)
                    .acquire()
                    .await
                    .expect_err("its fencing token is on the other server");
                assert!(refused.is_outage(), "{refused}");
                assert!(refused.to_string().contains("TRYAGAIN"), "{refused}");
                waiting = Some(tokio::spawn(request(free).wait(DEADLINE).acquire()));
            }
        })
        .await;
    let next = waiting
        .expect("the step was reached")
        .await
        .expect("no panic");
    let next = next.expect("both keys are on the new server");
    assert!(
        next.fence().expect("it is fenced") > first,
        "{} after {first}",
        next.fence().expect("it is fenced")
    );
    next.release().await.expect("held");
    lease.extend().await.expect("held");
    lease.release().await.expect("held");
    assert!(!to.exists(held) && !to.exists(free));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_call_follows_its_lock_to_the_new_server() {
    let cluster = Cluster::start().await;
    let (holder, waiter) = (cluster.manager().await, cluster.manager().await);
    let slot = cluster.slot("k");
    let held = holder.lock("k").ttl(TTL).acquire().await.expect("free");
    let waiting = tokio::spawn(waiter.lock("k").ttl(TTL).wait(TTL).acquire());
    let is_awaited_on = |server: &lock_tests::RedisServer| server.exists("{k}:lock-waits");
    let mut from = cluster.owner(slot);
    eventually(DEADLINE, "the call waits on the owner", || {
        is_awaited_on(from)
    })
    .await;
    for _ in 0..3 {
        let to = cluster.another("k");
        cluster.reshard(slot, from, to, async |_| {}).await;
        eventually(DEADLINE, "the call waits only on the new owner", || {
            is_awaited_on(to) && from.keys("*:lock-waits").is_empty()
        })
        .await;
        from = to;
    }
    held.release().await.expect("held");
    let lease = timeout(Duration::from_secs(5), waiting).await;
    let lease = lease.expect("woken").expect("no panic").expect("released");
    lease.release().await.expect("held");
    cluster.assert_no_waiters().await;
}

/// At every step of a move, one process releases a lock and acquires it again at once. No other process uses the lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_released_lock_is_never_busy_during_a_move() {
    let cluster = Cluster::start().await;
    let locks = cluster.manager().await;
    let key = "{slot}k";
    let reacquire = async |step: Option<Step>| {
        for _ in 0..20 {
            let lease = locks.lock(key).ttl(TTL).wait(TTL).acquire().await;
            drop(lease.expect("free"));
            if let Err(error) = locks.lock(key).ttl(TTL).acquire().await {
                assert!(error.is_outage(), "{step:?}: {error}");
            }
        }
    };
    reacquire(None).await;
    let slot = cluster.slot(key);
    let (from, to) = (cluster.owner(slot), cluster.another(key));
    cluster
        .reshard(slot, from, to, async |step| reacquire(Some(step)).await)
        .await;
    cluster.assert_no_keys(key).await;
}

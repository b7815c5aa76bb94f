//! Tests which attempts of one manager wait and which are rejected. The clock is paused, so all durations are exact.
//! The simulation tests whole fleets.

mod long_route;
#[cfg(feature = "remember")]
mod marks;
mod releases;
mod renewals;
#[cfg(feature = "remember")]
mod results;
mod server;

use std::assert_matches;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{FutureExt, poll};
use tokio::task::JoinSet;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, advance, sleep, sleep_until};

use crate::context::Context;
use crate::manager::ManagerInner;
use crate::node::{Action, Node};
use crate::options::RedisUse;
use crate::quorum::{AcquireRequest, Fences, Quorum};
use crate::runtime::Runtime;
use crate::util::random;
use crate::{Lease, LockError, LockManager};
use server::{NODE_TIMEOUT, OTHER_SHARD, Server, State};

const TTL: Duration = Duration::from_secs(30);

const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

struct World {
    servers: [Arc<Server>; 3],
    locks: LockManager,
    /// Makes the backoff of retries reproducible.
    _seed: Box<dyn Sync>,
}

impl World {
    async fn new() -> Self {
        let servers = std::array::from_fn(Server::new);
        let nodes = servers
            .iter()
            .map(|server| -> Arc<dyn Node> { Arc::clone(server) as _ });
        let runtime = Runtime::of_caller();
        let quorum = Quorum::new(
            nodes.collect(),
            NODE_TIMEOUT,
            Fences::default(),
            Context::new("", TTL, runtime),
        );
        let inner = Arc::new(ManagerInner::new(quorum));
        let world = Self {
            servers,
            locks: LockManager { inner },
            _seed: Box::new(random::seeded(1)),
        };
        world.call("first").await.expect("the servers are healthy");
        world
    }

    /// Changes the first shard of this many servers.
    fn change(&self, servers: usize, change: impl Fn(&mut State)) {
        for server in &self.servers[..servers] {
            change(&mut server.shards[0].state.lock().unwrap());
        }
    }

    fn change_other_shard(&self, change: impl Fn(&mut State)) {
        for server in &self.servers {
            change(&mut server.shards[1].state.lock().unwrap());
        }
    }

    fn pause(&self, time: Duration) {
        self.change(3, |state| state.free_at = Instant::now() + time);
    }

    fn acquires(&self) -> usize {
        self.acquires_of("")
    }

    /// Counts the acquires that the first shard has received for the keys with this prefix.
    fn acquires_of(&self, prefix: &str) -> usize {
        self.count(prefix, |action| matches!(action, Action::Acquire { .. }))
    }

    fn count(&self, prefix: &str, is_counted: impl Fn(&Action) -> bool) -> usize {
        let state = self.servers[0].shards[0].state.lock().unwrap();
        let requests = state.requests.iter();
        requests
            .filter(|request| request.owner.key.starts_with(prefix) && is_counted(&request.action))
            .count()
    }

    async fn hold(&self, count: usize, ttl: Duration) -> Vec<Lease> {
        let leases = (0..count).map(|number| {
            let request = self.locks.lock(format!("held:{number}")).ttl(ttl);
            async { request.acquire().await.expect("free") }
        });
        leases.collect::<JoinSet<_>>().join_all().await
    }

    /// Pauses the servers, and returns when timeouts have reduced the window.
    async fn time_out(&self, pause: Duration) {
        sleep(millis(10)).await;
        self.pause(pause);
        let calls = ["slow:1", "slow:2", "slow:3"].map(|key| self.call(key));
        assert!(join_all(calls).await.iter().all(Result::is_err));
    }

    fn call(&self, key: &str) -> impl Future<Output = Result<(), LockError>> + use<> {
        let request = self.locks.lock(key.to_owned()).ttl(TTL);
        async { request.acquire().await.map(drop) }
    }

    /// Starts this many calls at once, and returns how many of them fail.
    async fn batch(&self, calls: usize) -> usize {
        let calls = (0..calls).map(|number| self.call(&format!("batch:{number}")));
        let results = calls.collect::<JoinSet<_>>().join_all().await;
        results.iter().filter(|result| result.is_err()).count()
    }

    /// Offers the first shard four times its capacity until the returned task is dropped.
    async fn overload(&self) -> JoinSet<()> {
        self.change(3, |state| state.cost = millis(2));
        let locks = self.locks.clone();
        let mut load = JoinSet::new();
        load.spawn(async move {
            for number in 0..=u32::MAX {
                let request = locks.lock(format!("load:{number}")).ttl(TTL);
                tokio::spawn(async { request.acquire().await.map(drop) });
                sleep(millis(1)).await;
            }
        });
        sleep(millis(3000)).await;
        // From now on, the reduced window is the bottleneck, so no test depends on when the next timeout comes.
        self.change(3, |state| {
            state.cost = Duration::ZERO;
            state.distance = millis(150);
        });
        sleep(millis(1200)).await;
        assert!(self.locks.inner.quorum.is_overloaded(&"load".into()));
        // More calls than can start within `node_timeout` are now ahead of the next one.
        for number in 0..400 {
            let mut call = Box::pin(self.call(&format!("burst:{number}")));
            assert!(poll!(unconstrained(&mut call)).is_pending());
            load.spawn(async { drop(call.await) });
        }
        load
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_just_after_a_pause_succeeds() {
    for pause in [200, 400, 2000] {
        let world = World::new().await;
        world.pause(millis(pause));
        let calls = (0..20).map(|number| tokio::spawn(world.call(&format!("paused:{number}"))));
        let _calls: Vec<_> = calls.collect();
        sleep(millis(pause)).await;
        assert_eq!(world.batch(3000).await, 0, "after {pause} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_during_a_batch_fails_only_the_attempts_in_progress() {
    let world = World::new().await;
    world.pause(millis(400));
    assert_eq!(world.batch(3000).await, 256);
}

#[tokio::test(start_paused = true)]
async fn a_longer_route_fails_no_call_and_the_window_opens_again() {
    for distance in [60, 150, 240].map(millis) {
        let world = World::new().await;
        world.change(3, |state| state.distance = distance);
        assert_eq!(world.batch(3000).await, 0, "at {distance:?}");
        let began = Instant::now();
        assert_eq!(world.batch(256).await, 0);
        assert!(began.elapsed() < distance * 2, "at {distance:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn distant_servers_with_varying_latency_reject_no_call() {
    for (near, far) in [(100_u64, 165_u64), (150, 210), (200, 228)] {
        let world = World::new().await;
        world.change(3, |state| state.distance = millis(near));
        for _ in 0..10 {
            world.call("warm-up").await.expect("in time");
        }
        let mut calls = JoinSet::new();
        for number in 0..1000 {
            // Responses arrive in order, so the latency falls gradually.
            let distance = far.saturating_sub(number % 60 * 3).max(near);
            world.change(3, |state| state.distance = millis(distance));
            calls.spawn(world.call(&format!("k{number}")));
            sleep(millis(10)).await;
        }
        let began = Instant::now();
        let failed = calls.join_all().await.into_iter().find_map(Result::err);
        assert!(failed.is_none(), "{near} to {far} ms: {failed:?}");
        assert!(began.elapsed() <= millis(far), "calls were queued");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_minority_delays_no_call() {
    let world = World::new().await;
    world.change(1, |state| state.cost = millis(50));
    for _ in 0..10 {
        let began = Instant::now();
        assert_eq!(world.batch(256).await, 0);
        assert_eq!(began.elapsed(), millis(1));
        sleep(millis(200)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_process_that_keeps_stalling_rejects_no_call() {
    let world = World::new().await;
    world.change(3, |state| state.distance = millis(20));
    let mut stalls = JoinSet::new();
    stalls.spawn(async {
        loop {
            sleep(millis(70)).await;
            advance(millis(120)).await;
        }
    });
    assert_eq!(world.batch(1000).await, 0);
}

#[tokio::test(start_paused = true)]
async fn dead_servers_fail_each_call_within_the_node_timeout() {
    let world = World::new().await;
    world.pause(millis(1000));
    let calls = (0..10).map(async |number| {
        sleep(millis(50) * number).await;
        let began = Instant::now();
        let error = world.call(&format!("k{number}")).await.unwrap_err();
        assert!(error.to_string().contains("no answer in 250ms"), "{error}");
        assert!(began.elapsed() <= NODE_TIMEOUT + millis(10));
    });
    join_all(calls).await;
    assert!(world.acquires() <= 7, "none follows the first timeout");
    sleep(millis(310)).await;
    world.call("next").await.expect("the servers are back");
}

#[tokio::test(start_paused = true)]
async fn an_overload_rejects_new_calls_with_no_quorum() {
    let world = World::new().await;
    let _load = world.overload().await;
    let calls = (0..20).map(|number| world.call(&format!("k{}", number % 10)));
    let errors: Vec<_> = join_all(calls)
        .await
        .into_iter()
        .filter_map(Result::err)
        .collect();
    let rejected: Vec<_> = errors.iter().filter(|error| !error.is_busy()).collect();
    assert!(rejected.len() >= 5, "{errors:?}");
    for error in rejected {
        assert!(error.is_outage() && error.was_rejected(), "{error}");
        assert!(
            error.to_string().contains("nodes are overloaded"),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_leaders_and_nested_calls_go_first_and_are_not_rejected() {
    let world = World::new().await;
    let locks = &world.locks;
    let outer = locks.lock("outer").ttl(TTL).run(async |_| {
        let _load = world.overload().await;
        let calls = (0..300).map(|number| world.call(&format!("nested:{number}")));
        assert!(join_all(calls).await.iter().all(Result::is_ok));
    });
    outer.await.expect("it is held throughout");

    let _load = world.overload().await;
    let began = Instant::now();
    let job = locks
        .lock("job")
        .every(TTL)
        .run(async |_| Ok::<_, ()>(began.elapsed()));
    let leader = locks.lead("leader").run(async |_| began.elapsed());
    let (job, leader) = tokio::join!(job, leader);
    assert!(job.unwrap().unwrap() < NODE_TIMEOUT);
    assert!(leader.unwrap() < NODE_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn attempts_to_store_a_result_obey_a_reduced_window_until_a_shutdown() {
    let world = World::new().await;
    world.time_out(millis(300)).await;
    sleep(millis(100)).await;
    let quorum = &world.locks.inner.quorum;
    let admitted_of_20 = |completion| {
        let request = AcquireRequest {
            completion,
            has_priority: true,
            ..AcquireRequest::new(&"k".into(), TTL)
        };
        let admit = |_| quorum.admit_attempt(&request).now_or_never();
        let slots: Vec<_> = (0..20).filter_map(admit).map(Result::unwrap).collect();
        slots.len()
    };
    assert!(admitted_of_20(None) < 5);
    let storing = crate::quorum::acquire::request::Completion::default;
    assert!(admitted_of_20(Some(storing())) < 5);
    quorum.context.lifecycle.drain();
    assert_eq!(admitted_of_20(Some(storing())), 20);
}

#[tokio::test(start_paused = true)]
async fn a_call_with_priority_does_not_inherit_a_rejection() {
    let world = World::new().await;
    let _load = world.overload().await;
    let pairs = (0..20).map(async |number| {
        let lock = || world.locks.lock(format!("k{number}")).ttl(TTL);
        let job = lock().every(TTL).run(async |_| Ok::<_, ()>(()));
        // The job arrives when the first call is already waiting for admission.
        tokio::join!(biased; lock().run(async |_| ()), job)
    });
    let pairs = join_all(pairs).await;
    assert!(pairs.iter().any(|(first, _)| first.is_err()));
    for (first, job) in pairs {
        assert!(job.is_ok() || first.is_ok(), "{job:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_behind_one_that_waits_for_admission_is_not_busy() {
    let world = World::new().await;
    let _load = world.overload().await;
    let job = |key: String| {
        let job = world.locks.lock(key).ttl(TTL).every(TTL);
        job.run(async |_| Ok::<_, ()>(()))
    };
    let _ahead: JoinSet<_> = (0..1000)
        .map(|number| job(format!("ahead:{number}")))
        .collect();
    sleep(millis(1)).await;
    let began = Instant::now();
    let (first, ()) = tokio::join!(biased; job("k".to_owned()), async {
            let second = world.call("k").await;
    assert!(world.acquires_of("k") > 0, "{second:?}");
        });
    first.unwrap().unwrap();
    assert!(
        began.elapsed() > millis(1500),
        "the grace period was enough"
    );
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_shard_does_not_delay_the_others() {
    let world = World::new().await;
    let _load = world.overload().await;
    let began = Instant::now();
    let calls = (0..200).map(|number| world.call(&format!("{OTHER_SHARD}{number}")));
    assert!(join_all(calls).await.iter().all(Result::is_ok));
    assert!(began.elapsed() <= millis(2));
}

#[tokio::test(start_paused = true)]
async fn only_a_rejected_call_continues_without_redis() {
    lock_tests::logs::capture_shared();
    let world = World::new().await;
    let inner = &world.locks.inner;
    let was_granted = async |key: String| {
        let mut plan = world.locks.lock(key).ttl(TTL).plan();
        plan.lock.redis = RedisUse::Optional;
        let metrics = inner.meters.of("test");
        let lease = inner.acquirer.acquire_lease(plan, &metrics, &mut 0).await;
        lease.expect("it needs no node").inner().held.was_granted()
    };
    let _load = world.overload().await;
    let calls = (0..50).map(|number| was_granted(format!("k{number}")));
    assert!(join_all(calls).await.contains(&false));
    let log = lock_tests::logs::captured();
    assert!(
        log.contains("lock is not available: the lock nodes are overloaded, so"),
        "{log}"
    );
    assert!(was_granted(format!("{OTHER_SHARD}k")).await);

    let pairs = (0..20).map(async |number| {
        let key = format!("shared:{number}");
        let optional = async {
            let mut plan = world.locks.lock(key.clone()).ttl(TTL).plan();
            plan.lock.redis = RedisUse::Optional;
            let metrics = inner.meters.of("test");
            inner
                .acquirer
                .acquire_lease(plan, &metrics, &mut 0)
                .await
                .is_ok()
        };
        tokio::join!(biased; world.call(&key), optional)
    });
    for (first, has_continued) in join_all(pairs).await {
        assert!(has_continued || first.is_ok(), "it inherited {first:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_future_that_is_not_polled_does_not_block_a_small_window() {
    let world = World::new().await;
    world.time_out(millis(300)).await;
    sleep(millis(100)).await;
    let mut forgotten: Vec<_> = (0..4)
        .map(|number| Box::pin(world.call(&format!("forgotten:{number}"))))
        .collect();
    for call in &mut forgotten {
        assert!(poll!(call).is_pending());
    }
    let next = tokio::time::timeout(TTL, world.call("next")).await;
    next.expect("it gets a slot").expect("free");
}

#[tokio::test(start_paused = true)]
async fn waiting_attempts_leave_nothing_behind() {
    let world = World::new().await;
    let quorum = &world.locks.inner.quorum;
    sleep(millis(10)).await;
    let (tasks, references) = (quorum.context.runtime.tasks(), Arc::strong_count(quorum));
    world.time_out(millis(300)).await;
    for number in 0..1000 {
        assert!(poll!(pin!(world.call(&format!("dropped:{number}")))).is_pending());
    }
    sleep(millis(100)).await;
    assert_eq!(world.acquires_of("dropped"), 0);
    assert_eq!(quorum.context.runtime.tasks(), tasks);
    assert_eq!(Arc::strong_count(quorum), references);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_the_wait_for_a_slot() {
    let world = World::new().await;
    world.time_out(TTL).await;
    let mut waiting = pin!(world.call("waiting"));
    assert!(poll!(&mut waiting).is_pending());
    world.locks.inner.quorum.stop();
    let began = Instant::now();
    assert_matches!(waiting.await, Err(LockError::ShuttingDown { .. }));
    assert_eq!(began.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_nested_call_does_not_queue_behind_new_jobs() {
    let world = World::new().await;
    world.change(3, |state| state.distance = millis(10));
    let outer = world.locks.lock("outer").run(async |_| {
        sleep(millis(5)).await;
        let began = Instant::now();
        world.call("nested").await.expect("free");
        began.elapsed()
    });
    let jobs = (0..2000).map(|number| {
        let job = world.locks.lock(format!("job:{number}")).every(TTL);
        job.run(async |_| Ok::<_, ()>(()))
    });
    let _jobs: JoinSet<_> = jobs.collect();
    assert_eq!(outer.await.unwrap(), millis(10));
}

#[tokio::test(start_paused = true)]
async fn an_outage_after_timeouts_is_reported_at_once_and_spares_the_last_node() {
    let world = World::new().await;
    world.time_out(millis(300)).await;
    sleep(millis(100)).await;
    for server in &world.servers[1..] {
        server.shards[0].state.lock().unwrap().is_down = true;
    }
    let began = Instant::now();
    assert_eq!(world.batch(100).await, 100);
    assert_eq!(began.elapsed(), Duration::ZERO);
    assert_eq!(world.acquires_of("batch"), 1);
    world.change(3, |state| state.is_down = false);
    assert_eq!(world.batch(100).await, 0);
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_manager_requests_the_keys_of_a_cart_one_by_one() {
    let world = World::new().await;
    drop(world.overload().await);
    // The remaining calls end, so the window has room for several keys.
    sleep(4 * NODE_TIMEOUT).await;
    assert!(world.locks.inner.quorum.is_overloaded(&"cart:0".into()));

    let keys = (0..8).map(|number| format!("cart:{number}"));
    let cart = world.locks.lock_all(keys).ttl(TTL).wait(TTL).acquire();
    let before_a_response = tokio::time::timeout(millis(100), cart);
    before_a_response.await.expect_err("it waits");
    assert_eq!(world.acquires_of("cart:"), 1);
}

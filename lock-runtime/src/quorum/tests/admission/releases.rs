//! Tests which releases are held back while the servers are overloaded.

use std::assert_matches;

use super::*;

impl World {
    pub(super) fn releases_of(&self, prefix: &str) -> usize {
        self.count(prefix, |action| matches!(action, Action::Release { .. }))
    }

    /// Returns just after a surge, when the servers are idle but still count as overloaded.
    async fn end_surge(&self) {
        drop(self.overload().await);
        sleep(millis(700)).await;
        self.change(3, |state| state.distance = millis(1));
        assert!(self.locks.inner.quorum.is_overloaded(&"held".into()));
    }

    /// Delays every response, and returns when calls are waiting. They keep arriving until the task is dropped.
    async fn busy_on_slow_route(&self, distance: Duration) -> JoinSet<()> {
        // Otherwise the few timeouts would count against an earlier batch, and not reduce the window.
        self.call("single").await.unwrap();
        sleep(millis(10)).await;
        self.change(3, |state| state.distance = distance);
        let locks = self.locks.clone();
        let mut load = JoinSet::new();
        load.spawn(async move {
            for number in 0..=u32::MAX {
                tokio::spawn(locks.lock(format!("new:{number}")).ttl(TTL).acquire());
                sleep(millis(50)).await;
            }
        });
        sleep(millis(1000)).await;
        assert!(self.locks.inner.quorum.admission.is_limiting());
        load
    }

    /// Ends 100 leases while the servers are behind.
    async fn with_held_back_releases(pause: Duration, ttl: Duration) -> Self {
        let world = Self::new().await;
        let leases = world.hold(100, ttl).await;
        world.end_surge().await;
        world.time_out(pause).await;
        drop(leases);
        sleep(millis(20)).await;
        assert!(world.releases_of("held") <= 1);
        world
    }
}

#[tokio::test(start_paused = true)]
async fn timeouts_alone_hold_no_release_back() {
    let world = World::new().await;
    let leases = world.hold(100, TTL).await;
    world.time_out(TTL).await;
    drop(leases);
    assert_eq!(world.releases_of("held"), 100);
}

#[tokio::test(start_paused = true)]
async fn a_busy_process_keeps_holding_releases_back_only_if_the_servers_are_far_behind() {
    for (distance, expected) in [(600, 100..=100), (1200, 0..=50)] {
        let world = World::new().await;
        let leases = world.hold(100, TTL).await;
        let _calls = world.busy_on_slow_route(millis(distance)).await;
        drop(leases);
        sleep(millis(4500)).await;
        let sent = world.count("held", |action| {
            matches!(
                action,
                Action::Release {
                    is_retry: false,
                    ..
                }
            )
        });
        assert!(expected.contains(&sent), "{distance}: {sent}");
    }
}

#[tokio::test(start_paused = true)]
async fn releases_on_a_slow_route_do_not_delay_a_renewal() {
    let world = World::new().await;
    let leases = world.hold(100, TTL).await;
    let request = world.locks.lock("kept").ttl(millis(8000));
    let kept = request.acquire().await.unwrap();
    let _calls = world.busy_on_slow_route(millis(600)).await;
    for lease in leases {
        drop(lease);
        sleep(millis(100)).await;
        assert!(kept.remaining() > millis(3000));
    }
}

#[tokio::test(start_paused = true)]
async fn releases_on_a_slow_route_do_not_overload_the_servers() {
    let world = World::new().await;
    let leases = world.hold(500, TTL).await;
    let request = world.locks.lock("kept").ttl(millis(4000));
    let kept = request.acquire().await.unwrap();
    let _calls = world.busy_on_slow_route(millis(600)).await;
    world.change(3, |state| state.cost = millis(10));
    drop(leases);
    sleep(millis(9000)).await;
    assert!(!kept.is_lost());
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_one_timeout_and_its_release_follows_the_recovery() {
    let world = World::new().await;
    let leases = world.hold(100, TTL).await;
    world.end_surge().await;
    world.time_out(millis(1000)).await;
    let began = Instant::now();
    let mut results = join_all(leases.into_iter().map(Lease::release)).await;
    assert_eq!(began.elapsed(), NODE_TIMEOUT);
    let error = results.pop().unwrap().unwrap_err().to_string();
    assert!(error.contains("the release was delayed"), "{error}");
    sleep(millis(1500)).await;
    assert!(world.releases_of("held") >= 100);
    assert_eq!(world.locks.inner.quorum.unreleased(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_jobs_success_and_its_retries_are_not_held_back() {
    let world = World::new().await;
    let leases = world.hold(100, TTL).await;
    let (end, ended) = tokio::sync::watch::channel(());
    let jobs = (0..50).map(|number| {
        let mut ended = ended.clone();
        let job = world.locks.lock(format!("job:{number}")).every(TTL);
        job.run(async move |_| ended.changed().await)
    });
    let _jobs: JoinSet<_> = jobs.collect();
    world.end_surge().await;
    world.time_out(TTL).await;
    end.send(()).unwrap();
    drop(leases);
    sleep(millis(50)).await;
    assert_eq!(world.releases_of("job"), 50);
    sleep(millis(700)).await;
    assert!(world.releases_of("job") >= 100);
    assert!(world.releases_of("held") < 10);
}

#[tokio::test(start_paused = true)]
async fn a_release_with_hold_at_least_is_not_held_back() {
    let world = World::new().await;
    let leases = join_all((0..50).map(async |number| {
        let request = world.locks.lock(format!("kept:{number}")).ttl(TTL);
        request.hold_at_least(TTL / 2).acquire().await.unwrap()
    }))
    .await;
    world.end_surge().await;
    world.time_out(TTL).await;
    drop(leases);
    sleep(millis(20)).await;
    assert_eq!(world.releases_of("kept"), 50);
}

#[tokio::test(start_paused = true)]
async fn a_failed_attempt_releases_its_other_keys_at_once() {
    let world = World::new().await;
    world.end_surge().await;
    // This call puts the first shard behind after it has granted the keys below, but before those attempts fail.
    world.change(3, |state| state.distance = TTL);
    let _overdue = tokio::spawn(world.call("slow"));
    sleep(millis(100)).await;
    world.change(3, |state| state.distance = millis(1));
    world.change_other_shard(|state| state.distance = TTL);
    let attempts = (0..50).map(|number| {
        let keys = [
            format!("granted:{number}"),
            format!("{OTHER_SHARD}{number}"),
        ];
        world.locks.lock_all(keys).acquire()
    });
    let _attempts: JoinSet<_> = attempts.collect();
    sleep(NODE_TIMEOUT + millis(20)).await;
    assert_eq!(world.releases_of("granted"), 50);
}

#[tokio::test(start_paused = true)]
async fn retries_for_a_shard_that_is_down_do_not_delay_those_for_another() {
    let world = World::new().await;
    let leases = world.hold(100, TTL).await;
    world.pause(TTL);
    drop(leases);
    sleep(millis(300)).await;
    world.change(3, |state| state.is_down = true);
    let lease = world.locks.lock(OTHER_SHARD).acquire().await.unwrap();
    sleep(millis(1000)).await;
    world.change_other_shard(|state| state.is_down = true);
    lease.release().await.unwrap_err();
    world.change_other_shard(|state| state.is_down = false);
    let unreleased = world.locks.inner.quorum.unreleased();
    sleep(millis(1000)).await;
    assert_eq!(world.locks.inner.quorum.unreleased(), unreleased - 1);
}

#[tokio::test(start_paused = true)]
async fn retries_without_a_record_are_limited() {
    let world = World::new().await;
    let leases = world.hold(100, TTL).await;
    world.pause(millis(2000));
    drop(leases);
    sleep(millis(1900)).await;
    assert!((101..120).contains(&world.releases_of("held")));
    sleep(millis(1000)).await;
    assert_eq!(world.locks.inner.quorum.unreleased(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_lifts_the_limit() {
    let world = World::with_held_back_releases(TTL, TTL).await;
    world.locks.inner.context.lifecycle.drain();
    sleep(millis(20)).await;
    assert_eq!(world.releases_of("held"), 100);
}

#[tokio::test(start_paused = true)]
async fn an_acquire_first_sends_the_release_of_its_key() {
    let world = World::with_held_back_releases(millis(400), TTL).await;
    let job = world.locks.lock("held:99").every(TTL).run(async |_| {
        assert_eq!(world.releases_of("held:99"), 1);
        let state = world.servers[0].shards[0].state.lock().unwrap();
        let last = state
            .requests
            .iter()
            .rfind(|request| &*request.owner.key == "held:99");
        assert_matches!(last.unwrap().action, Action::Acquire { .. });
        Ok::<_, ()>(())
    });
    job.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_release_of_an_expired_lock_is_not_sent() {
    let world = World::with_held_back_releases(millis(3000), millis(2000)).await;
    sleep(millis(5000)).await;
    assert!(world.releases_of("held") < 50);
    assert_eq!(world.locks.inner.quorum.unreleased(), 0);
}

mod stress {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_releases_that_are_held_back_have_a_bound() {
        const BOUND: usize = 1 << 14;
        let world = World::new().await;
        let leases = world.hold(BOUND + 20, TTL).await;
        world.end_surge().await;
        world.time_out(millis(2000)).await;

        drop(leases);
        sleep(millis(20)).await;
        let sent = world.releases_of("held");
        assert!((20..=21).contains(&sent), "{sent}");
    }
}

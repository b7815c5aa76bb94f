//! Tests how a holder stores its result on servers that are late, frozen or disconnected.

use std::collections::BTreeSet;

use super::*;

const BODY: Duration = millis(100);

impl World {
    /// Starts calls with `remember`, and returns while their bodies run. Each yields the time that it took after its body.
    async fn pay(&self, calls: usize, ttl: Duration) -> JoinSet<Duration> {
        self.pay_for(BODY, calls, ttl).await
    }

    async fn pay_for(&self, body: Duration, calls: usize, ttl: Duration) -> JoinSet<Duration> {
        let end = Instant::now() + body;
        let calls = (0..calls).map(|number| {
            let request = self
                .locks
                .lock(format!("pay:{number}"))
                .ttl(ttl)
                .remember(TTL);
            let call = request.run(move |_| sleep_until(end).map(Ok::<_, LockError>));
            call.map(move |result| {
                result.unwrap().unwrap();
                end.elapsed()
            })
        });
        let calls = calls.collect();
        sleep_until(end - BODY / 2).await;
        calls
    }

    /// Loses the results of 500 calls with their connections, after they have timed out and reduced the window.
    async fn with_dropped_results(
        body: Duration,
        ttl: Duration,
        distance: Duration,
    ) -> (Self, JoinSet<Duration>) {
        let world = Self::new().await;
        let calls = world.pay_for(body, 500, ttl).await;
        world.change(3, |state| state.distance = TTL);
        sleep(BODY + NODE_TIMEOUT).await;
        world.change(3, |state| {
            state.distance = distance;
            state.requests.clear();
        });
        for server in &world.servers {
            server.shards[0].reset.notify_waiters();
        }
        (world, calls)
    }

    /// Counts the keys whose result the first server has received.
    fn keys_with_result(&self) -> usize {
        let state = self.servers[0].shards[0].state.lock().unwrap();
        let requests = state.requests.iter();
        let results = requests.filter(|request| {
            matches!(
                request.action,
                Action::Release {
                    record: Some(_),
                    ..
                }
            )
        });
        let keys: BTreeSet<_> = results.map(|request| &request.owner.key).collect();
        keys.len()
    }

    fn unconfirmed(&self) -> u64 {
        self.locks.stats().results_unconfirmed
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_response_confirms_the_result_and_reduces_the_window() {
    let world = World::new().await;
    let calls = world.pay(10, TTL).await;
    world.change(3, |state| state.distance = millis(600));
    // This server responds after the majority, and needs no copy either.
    world.change(1, |state| state.distance = millis(610));
    assert_eq!(calls.join_all().await, [millis(600); 10]);
    assert!(world.locks.inner.quorum.is_congested(0, "pay"));
    sleep(millis(1000)).await;
    assert_eq!(world.count("pay", |_| true), 30);
    assert_eq!(world.unconfirmed(), 0);
    assert_eq!(world.locks.inner.quorum.unreleased(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_wait_ends_after_one_ttl() {
    let world = World::new().await;
    let calls = world.pay(1, millis(2000)).await;
    world.pause(TTL);
    sleep(millis(2000)).await;
    assert_eq!(world.count("pay", |_| true), 3);
    assert_eq!(calls.join_all().await, [millis(2000)]);
    assert_eq!(world.unconfirmed(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_wait_ends_with_the_grace_period() {
    let world = World::new().await;
    let calls = world.pay(1, TTL).await;
    world.pause(TTL);
    world.locks.shutdown(millis(1000)).await;
    assert!(calls.join_all().await[0] <= millis(1000));
}

#[tokio::test(start_paused = true)]
async fn a_frozen_minority_delays_neither_the_call_nor_a_shutdown() {
    let world = World::new().await;
    let calls = world.pay(1, TTL).await;
    world.change(1, |state| state.distance = TTL);
    assert_eq!(calls.join_all().await, [millis(1)]);
    let began = Instant::now();
    world.locks.shutdown(TTL).await;
    // A shutdown allows this long for any release that a node has not confirmed.
    assert!(began.elapsed() <= millis(1000) + NODE_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn a_split_vote_is_retried_without_the_frozen_node() {
    let world = World::new().await;
    let calls = world.pay(1, millis(1000)).await;
    world.change(2, |state| state.rejections = 1);
    world.change(1, |state| state.distance = TTL);
    assert_eq!(calls.join_all().await, [NODE_TIMEOUT + millis(2)]);
    assert_eq!(world.unconfirmed(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_frozen_node_ends_when_another_returns() {
    let world = World::new().await;
    let calls = world.pay(1, millis(1000)).await;
    world.change(2, |state| state.is_down = true);
    world.change(1, |state| {
        state.is_down = false;
        state.distance = TTL;
    });
    sleep(millis(500)).await;
    world.change(2, |state| state.is_down = false);
    assert!(calls.join_all().await[0] <= millis(500));
    assert_eq!(world.unconfirmed(), 0);
}

#[tokio::test(start_paused = true)]
async fn dropped_results_are_stored_before_their_locks_expire() {
    let (world, calls) = World::with_dropped_results(BODY, millis(8000), millis(1)).await;
    world.change(3, |state| state.cost = millis(2));
    sleep(millis(7000)).await;
    assert_eq!(world.keys_with_result(), 500);
    calls.join_all().await;
    assert_eq!(world.unconfirmed(), 0);
}

#[tokio::test(start_paused = true)]
async fn limited_retries_are_sent_once_when_a_third_of_the_ttl_is_left() {
    let (world, _calls) = World::with_dropped_results(BODY, millis(9000), millis(300)).await;
    sleep(millis(5500)).await;
    assert!(world.keys_with_result() < 50);
    sleep(millis(1000)).await;
    assert_eq!(world.keys_with_result(), 500);
    sleep(millis(2000)).await;
    assert!(world.releases_of("pay") < 550);
    // One more attempt is exempt too, because a copy is useless if its token has been superseded.
    assert!(
        (500..1100).contains(&world.acquires_of("pay")),
        "{}",
        world.acquires_of("pay")
    );
}

/// The body has outlasted its TTL, and ends halfway between two renewals.
#[tokio::test(start_paused = true)]
async fn retries_are_timed_from_the_last_renewal() {
    let (world, _calls) =
        World::with_dropped_results(millis(13_500), millis(9000), millis(300)).await;
    sleep(millis(2000)).await;
    assert!((1..50).contains(&world.keys_with_result()));
    sleep(millis(4000)).await;
    assert_eq!(world.keys_with_result(), 500);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_sends_the_limited_retries() {
    let (world, _calls) = World::with_dropped_results(BODY, TTL, millis(300)).await;
    sleep(millis(2000)).await;
    assert!(world.keys_with_result() < 50);
    world.locks.shutdown(Duration::ZERO).await;
    assert_eq!(world.keys_with_result(), 500);
}

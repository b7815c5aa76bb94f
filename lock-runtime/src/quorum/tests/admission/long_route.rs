//! Tests the recovery from a pause if every response takes about half of `node_timeout`.

use super::*;

const ROUND_TRIP: Duration = millis(120);

impl World {
    /// Lengthens the route, and makes calls on it for ten seconds.
    async fn on_long_route() -> Self {
        let world = Self::new().await;
        world.change(3, |state| state.distance = ROUND_TRIP);
        for _ in 0..10 {
            world.call("warm-up").await.expect("in time");
            sleep(millis(1000)).await;
        }
        world
    }
}

#[tokio::test(start_paused = true)]
async fn the_limit_doubles_in_each_round_trip_after_timeouts() {
    let world = World::on_long_route().await;
    world.time_out(millis(200)).await;
    sleep(millis(500)).await;
    let began = Instant::now();
    assert_eq!(world.batch(200).await, 0);
    assert!(began.elapsed() <= ROUND_TRIP * 10, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_batch_succeeds_after_timeouts_on_a_route_that_has_just_become_longer() {
    let world = World::new().await;
    world.change(3, |state| state.distance = ROUND_TRIP);
    world.time_out(millis(200)).await;
    sleep(millis(500)).await;
    let began = Instant::now();
    assert_eq!(world.batch(200).await, 0);
    assert!(began.elapsed() < millis(3000), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn rejections_end_soon_after_two_pauses_on_a_route_that_has_just_become_longer() {
    let world = World::new().await;
    world.change(3, |state| state.distance = ROUND_TRIP);
    let mut later_calls = JoinSet::new();
    for time in (0..7000).step_by(8) {
        if time == 1000 || time == 2400 {
            world.pause(millis(400));
        }
        let call = world.call(&format!("call:{time}"));
        if time < 4500 {
            tokio::spawn(call);
        } else {
            later_calls.spawn(call);
        }
        sleep(millis(8)).await;
    }
    assert!(later_calls.join_all().await.iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn two_pauses_fail_no_call_that_can_wait() {
    for second_pause in [800, 1000, 1400, 2000] {
        let world = World::on_long_route().await;
        let mut calls = JoinSet::new();
        for time in (0..6000).step_by(10) {
            if time == 1000 || time == 1000 + second_pause {
                world.pause(millis(400));
            }
            let request = world.locks.lock(format!("k{time}")).wait(millis(2000));
            calls.spawn(async {
                let began = Instant::now();
                let call = request.run(async |_| sleep(millis(20)).await);
                call.await.expect("the servers are back in time");
                began.elapsed()
            });
            sleep(millis(10)).await;
        }
        let slowest = calls.join_all().await.into_iter().max().unwrap();
        assert!(slowest < millis(1500), "{slowest:?} with {second_pause}");
    }
}

/// A renewal that waited for the limit to grow would miss its only chance between the two pauses.
#[tokio::test(start_paused = true)]
async fn a_short_pause_does_not_delay_the_renewals_before_a_long_one() {
    let ttl = millis(9000);
    let world = World::on_long_route().await;
    let _leases = world.hold(200, ttl).await;
    let due = Instant::now() + ttl / 3;
    world.call("before").await.expect("in time");
    sleep_until(due - millis(700)).await;
    world.time_out(millis(400)).await;
    assert!(world.locks.inner.quorum.is_congested(0, "held"));
    sleep_until(due + ROUND_TRIP).await;
    world.change(3, |state| state.is_down = true);
    sleep(ttl * 3 / 4).await;
    world.change(3, |state| state.is_down = false);
    sleep(ttl).await;
    assert_eq!(world.locks.stats().lost, 0);
}

//! Tests when renewals are sent, and how they fare on servers that respond after `node_timeout`.

use std::assert_matches;

use tokio::task::yield_now;

use super::*;

impl World {
    fn renewals(&self) -> usize {
        self.count("", |action| matches!(action, Action::Renew { .. }))
    }

    fn change_one(&self, server: usize, change: impl Fn(&mut State)) {
        change(&mut self.servers[server].shards[0].state.lock().unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_renewal_is_sent_once_and_is_valid_from_its_request() {
    let world = World::new().await;
    let leases = world.hold(1, millis(3000)).await;
    world.change(3, |state| state.distance = millis(800));
    sleep(millis(1900)).await;
    assert_eq!(world.renewals(), 1);
    assert!((millis(2000)..millis(2100)).contains(&leases[0].remaining()));
}

#[tokio::test(start_paused = true)]
async fn late_votes_that_show_a_pause_end_the_lease() {
    let world = World::new().await;
    let leases = world.hold(1, millis(3000)).await;
    world.change(3, |state| {
        state.distance = millis(800);
        state.has_pause = true;
    });
    sleep(millis(1900)).await;
    assert!(leases[0].is_lost());
}

#[tokio::test(start_paused = true)]
async fn a_response_after_the_deadline_neither_delays_nor_undoes_the_loss() {
    let world = World::new().await;
    let leases = world.hold(1, millis(3000)).await;
    let deadline = Instant::now() + leases[0].remaining();
    world.change(3, |state| state.distance = millis(2500));
    leases[0].lost().await;
    assert_eq!(Instant::now(), deadline);
    sleep(millis(700)).await;
    assert!(leases[0].is_lost());
}

#[tokio::test(start_paused = true)]
async fn the_votes_of_two_rounds_are_not_combined() {
    let world = World::new().await;
    let leases = world.hold(1, TTL).await;
    let deadline = Instant::now() + leases[0].remaining();
    world.change(3, |state| state.distance = millis(800));
    world.change_one(2, |state| state.free_at += TTL);
    for up in 0..2 {
        world.change(2, |state| state.is_down = true);
        world.change_one(up, |state| state.is_down = false);
        leases[0].extend().await.expect_err("too late");
    }
    sleep(millis(2000)).await;
    assert_eq!(Instant::now() + leases[0].remaining(), deadline);
}

#[tokio::test(start_paused = true)]
async fn a_frozen_node_does_not_delay_the_retry() {
    let world = World::new().await;
    let leases = world.hold(1, millis(3000)).await;
    world.change_one(1, |state| state.is_down = true);
    world.change_one(2, |state| state.free_at += TTL);
    sleep(millis(1100)).await;
    world.change_one(1, |state| state.is_down = false);
    sleep(millis(320)).await;
    assert!(leases[0].remaining() > millis(2700));
}

#[tokio::test(start_paused = true)]
async fn the_limit_costs_no_lock_if_every_response_is_late() {
    for ttl in [2000, 4000, 8000].map(millis) {
        let world = World::new().await;
        let _leases = world.hold(600, ttl).await;
        world.change(3, |state| state.distance = millis(800));
        sleep(ttl * 3).await;
        assert_eq!(world.locks.stats().lost, 0, "with a TTL of {ttl:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn many_held_locks_reject_no_call_after_a_pause() {
    for start in [1500, 2000, 2500].map(millis) {
        let world = World::new().await;
        world.change(3, |state| state.distance = millis(10));
        let _leases = world.hold(2000, millis(8000)).await;
        sleep(start).await;
        world.time_out(millis(1000)).await;
        sleep(millis(800)).await;
        for _ in 0..500 {
            world.call("new").await.expect("the servers are back");
        }
        assert_eq!(world.locks.stats().lost, 0);
    }
}

/// Like `scripts/soak --held N --ttl 10 --pause 3`, but independent of the machine's speed. The renewals need 60% of
/// the servers' capacity, and are all due during the pause.
#[tokio::test(start_paused = true)]
async fn busy_servers_catch_up_on_many_renewals_after_a_pause() {
    let ttl = millis(10_000);
    let pause = millis(3000);
    let world = World::new().await;
    let _leases = world.hold(2000, ttl).await;
    world.change(3, |state| state.cost = millis(1));
    sleep(millis(3200)).await;
    world.pause(pause);
    // A real connection rejects new requests once it has been silent for this long.
    let silence = NODE_TIMEOUT * 2;
    sleep(silence).await;
    world.change(3, |state| state.is_down = true);
    sleep(pause.saturating_sub(silence)).await;
    world.change(3, |state| state.is_down = false);
    sleep(ttl).await;
    assert_eq!(world.locks.stats().lost, 0);
}

/// A connection writes what is queued whenever the renewer yields, so small batches would cost many system calls.
/// The 200 leases fit into one of the renewer's batches.
#[tokio::test(start_paused = true)]
async fn renewals_that_are_due_together_are_queued_without_yielding() {
    let world = World::new().await;
    let _leases = world.hold(200, TTL).await;
    advance(TTL / 2).await;
    for _ in 0..100 {
        yield_now().await;
        assert_matches!(world.renewals(), 0 | 200, "{}", world.renewals());
    }
    assert_eq!(world.renewals(), 200);
}

#[tokio::test(start_paused = true)]
async fn an_overload_delays_renewals_and_costs_no_lock() {
    let world = World::new().await;
    let due = Instant::now() + TTL / 3;
    let _leases = world.hold(400, TTL).await;
    sleep_until(due - millis(5000)).await;
    let _load = world.overload().await;
    sleep_until(due + millis(100)).await;
    assert!(world.renewals() < 200, "{}", world.renewals());
    sleep_until(due + TTL / 3).await;
    assert!(world.renewals() >= 400, "{}", world.renewals());
    assert_eq!(world.locks.stats().lost, 0);
}

//! Tests how long a point of no return waits for servers that are late or frozen.

use std::assert_matches;

use super::*;

impl World {
    /// Injects a fault just before a call's point of no return. Returns that step's outcome and duration.
    async fn pass_point(
        &self,
        ttl: Duration,
        fault: impl Future<Output = ()>,
    ) -> (Result<(), LockError>, Duration) {
        let (sender, outcome) = tokio::sync::oneshot::channel();
        let request = self
            .locks
            .lock("card")
            .ttl(ttl)
            .on_lost(crate::OnLost::Continue);
        let call = request.remember(TTL).run(|lease| async move {
            sleep(millis(20)).await;
            let began = Instant::now();
            let passed = lease.point_of_no_return().await;
            sender.send((passed.clone(), began.elapsed())).unwrap();
            passed
        });
        drop(tokio::join!(call, sleep(millis(10)).then(|()| fault)));
        outcome.await.unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_response_counts() {
    let world = World::new().await;
    let fault = async { world.change(3, |state| state.distance = millis(600)) };
    let (passed, took) = world.pass_point(TTL, fault).await;
    passed.unwrap();
    assert_eq!(took, millis(600));
    // One looks for an earlier marker, and one writes this call's.
    assert_eq!(
        world.count("card", |action| matches!(action, Action::Mark { .. })),
        2
    );
}

#[tokio::test(start_paused = true)]
async fn the_wait_ends_with_the_lease_and_the_marker_is_withdrawn() {
    let world = World::new().await;
    let fault = async { world.pause(millis(1005)) };
    let (passed, took) = world.pass_point(millis(1000), fault).await;
    assert_matches!(passed, Err(LockError::Lost { .. }));
    assert!(took < millis(990), "{took:?}");
    sleep(millis(1000)).await;
    assert!(world.count("card", |action| matches!(action, Action::Unmark(_))) > 0);
}

#[tokio::test(start_paused = true)]
async fn a_frozen_node_that_cannot_change_the_outcome_is_not_awaited() {
    for (rejections, expected) in [(0, millis(1)), (1, NODE_TIMEOUT)] {
        let world = World::new().await;
        let fault = async {
            world.change(3, |state| state.rejections = rejections);
            world.change(1, |state| state.distance = TTL);
        };
        let (passed, took) = world.pass_point(TTL, fault).await;
        assert_eq!(passed.is_ok(), rejections == 0);
        assert_eq!(took, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_split_vote_waits_for_a_late_node_but_not_for_a_silent_one() {
    for is_silent in [false, true] {
        let world = World::new().await;
        let fault = async {
            world.change(2, |state| state.rejections = 1);
            world.change(1, |state| {
                state.rejections = 0;
                state.distance = millis(600);
            });
            sleep(2 * NODE_TIMEOUT).await;
            world.change(1, |state| state.is_down = is_silent);
        };
        let (passed, took) = world.pass_point(millis(1000), fault).await;
        assert_eq!(passed.is_err(), is_silent);
        assert_eq!(took <= 2 * NODE_TIMEOUT, is_silent);
    }
}

/// A silent server may have been replaced, and its connection will soon be closed.
#[tokio::test(start_paused = true)]
async fn the_wait_ends_when_the_servers_count_as_silent() {
    let world = World::new().await;
    let fault = async {
        world.pause(TTL);
        sleep(2 * NODE_TIMEOUT).await;
        world.change(3, |state| state.is_down = true);
    };
    let (passed, took) = world.pass_point(TTL, fault).await;
    assert!(passed.unwrap_err().is_outage());
    assert!(took <= 2 * NODE_TIMEOUT, "{took:?}");
}

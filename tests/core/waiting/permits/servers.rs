//! Several managers share the permits on real servers.

use super::*;
use lock_tests::{Cluster, DEADLINE, Fleet, Mode, eventually};

/// With five nodes, a count on each node would admit 16.
#[tokio::test]
async fn managers_that_ask_at_once_get_exactly_ten_permits() {
    let fleet = Fleet::start(5);
    let managers = join_all((0..4).map(|_| fleet.patient_manager())).await;
    let calls = (0..24).map(|call| one_of(&managers[call % 4], 10).acquire());
    let (held, refused): (Vec<_>, Vec<_>) =
        join_all(calls).await.into_iter().partition(Result::is_ok);
    let mut held: Vec<_> = held.into_iter().flatten().collect();
    assert!(refused.into_iter().all(|call| call.unwrap_err().is_busy()));
    // On a busy machine, a split vote can end without a winner.
    while held.len() < 10 {
        held.push(
            one_of(&managers[0], 10)
                .wait(DEADLINE)
                .acquire()
                .await
                .unwrap(),
        );
    }
    assert_eq!(indices(&held), (0..10).collect::<Vec<_>>());
    assert!(
        one_of(&managers[0], 10)
            .acquire()
            .await
            .unwrap_err()
            .is_busy()
    );
    drop(held);
    fleet.assert_no_keys("*exports*").await;
}

#[tokio::test]
async fn a_waiter_is_told_of_the_release_of_any_permit() {
    let fleet = Fleet::start(3);
    let (holder, waiter) = (fleet.patient_manager().await, fleet.patient_manager().await);
    let (mut held, mut taken) = (take(&holder, 4, 4).await, Vec::new());
    while let Some(lease) = held.pop() {
        let permit = lease.permit();
        let waiting = tokio::spawn(one_of(&waiter, 4).wait(DEADLINE).acquire());
        let is_watched = || {
            fleet
                .servers()
                .iter()
                .filter(|server| server.tracks_keys())
                .count()
                >= 2
        };
        eventually(DEADLINE, "the nodes track the permits", is_watched).await;
        drop(lease);
        let next = waiting.await.unwrap().unwrap();
        assert_eq!(next.permit(), permit);
        taken.push(next);
    }
}

#[tokio::test]
async fn an_outage_is_not_busy_and_a_waiter_outlasts_it() {
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    let (holder, locks) = (fleet.patient_manager().await, fleet.patient_manager().await);
    let mut held = take(&holder, 100, 99).await;
    eventually(DEADLINE, "all nodes have the permits", || {
        fleet
            .servers()
            .iter()
            .all(|server| server.keys("*exports*").len() == 99)
    })
    .await;
    fleet.servers()[0].kill();
    fleet.servers()[1].kill();
    held.extend(take(&locks, 100, 1).await);
    assert_eq!(indices(&held).len(), 100);
    assert!(one_of(&locks, 100).acquire().await.unwrap_err().is_busy());
    fleet.servers()[2].pause();
    let waiting = tokio::spawn(one_of(&holder, 100).wait_forever().acquire());
    assert!(one_of(&locks, 100).acquire().await.unwrap_err().is_outage());
    fleet.servers()[2].resume();
    let free = held.pop().unwrap().permit();
    assert_eq!(waiting.await.unwrap().unwrap().permit(), free);
}

#[tokio::test]
async fn permits_work_in_a_cluster_whatever_braces_the_key_has() {
    let cluster = Cluster::start().await;
    let (first, second) = (cluster.manager().await, cluster.manager().await);
    for key in ["plain", "{tag}ged", "a}b", "{}"] {
        let take = |locks: &LockManager| locks.lock(key).ttl(TTL).permits(3).acquire();
        let held = [take(&first).await, take(&second).await, take(&first).await];
        assert_eq!(indices(&held.map(Result::unwrap)[..]), [0, 1, 2]);
    }
}

mod heavy {
    use super::*;

    #[tokio::test]
    async fn a_thousand_calls_that_try_once_get_a_thousand_permits() {
        let fleet = Fleet::start(3);
        let (first, second) = (fleet.patient_manager().await, fleet.patient_manager().await);
        let mut held = take(&first, 1024, 900).await;
        held.extend(take(&second, 1024, 124).await);
        assert_eq!(indices(&held).len(), 1024);
        assert!(one_of(&second, 1024).acquire().await.unwrap_err().is_busy());
        drop(held);
        fleet.assert_no_keys("*exports*").await;
    }
}

#[tokio::test]
async fn callers_ask_at_the_same_time_if_many_permits_are_free() {
    let fleet = Fleet::start(1).behind_proxies();
    let locks = fleet.patient_manager().await;
    let _known_to_be_free = take(&locks, 100, 5).await;
    fleet.proxies()[0].set(Mode::HoldAnswers);
    let answer = async {
        let have_asked = || fleet.servers()[0].keys("*exports*").len() >= 50;
        eventually(DEADLINE, "the calls ask before any answer", have_asked).await;
        fleet.proxies()[0].set(Mode::Pass);
    };
    assert_eq!(tokio::join!(take(&locks, 100, 95), answer).0.len(), 95);
}

/// The other manager takes permits that this one has seen free.
#[tokio::test]
async fn a_caller_whose_permit_was_taken_meanwhile_gets_another() {
    let fleet = Fleet::start(3);
    let (locks, other) = (fleet.patient_manager().await, fleet.patient_manager().await);
    let mut held = take(&locks, 100, 5).await;
    held.extend(take(&other, 100, 50).await);
    held.extend(take(&locks, 100, 45).await);
    assert_eq!(indices(&held).len(), 100);
}

/// A lost vote or a late release leaves such a key for a moment.
#[tokio::test]
async fn a_key_on_a_minority_is_asked_for_again_while_a_node_is_down() {
    let fleet = Fleet::start(3);
    fleet.bootstrap().await;
    let locks = fleet.patient_manager().await;
    let _first = take(&locks, 1, 1).await;
    let server = &fleet.servers()[1];
    fleet.servers()[0].kill();
    server.command::<()>(&["SET", "{exports}:lock-permit:1", "late"]);
    server.reset_command_stats();
    assert!(one_of(&locks, 2).acquire().await.unwrap_err().is_busy());
    assert!(server.command_stats()["pttl"] >= 2 * 4);
}

/// The waiter of the other process needs a notification and two round trips to take the permit.
#[tokio::test]
async fn a_released_permit_is_left_to_an_older_waiter_first() {
    const WAITERS: &str = "{exports}:lock-waits";
    let fleet = Fleet::start(1);
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    let mut held = take(&locks, 2, 2).await;
    for _ in 0..5 {
        // A younger permit would be handed over without a release.
        sleep(Duration::from_millis(60)).await;
        server.command::<()>(&["SET", WAITERS, "0000000000000001-1 v1"]);
        server.reset_command_stats();
        let waiting = tokio::spawn(one_of(&locks, 2).wait(DEADLINE).acquire());
        eventually(DEADLINE, "the call registers again", || {
            server.command_stats().get("eval") >= Some(&2)
        })
        .await;
        let released = Instant::now();
        drop(held.pop());
        held.push(waiting.await.unwrap().unwrap());
        assert!(released.elapsed() >= Duration::from_millis(12));
    }
    // A call that does not wait still gets a permit that the other process has not taken.
    let last = held.pop().unwrap();
    held.pop().unwrap().release().await.unwrap();
    sleep(Duration::from_millis(6)).await;
    last.release().await.unwrap();
    take(&locks, 2, 2).await;
}

#[tokio::test]
async fn an_outage_fails_a_call_for_one_of_many_free_permits() {
    let fleet = Fleet::start(1);
    let (other, locks) = (fleet.patient_manager().await, fleet.patient_manager().await);
    let acquire = |locks: &LockManager| locks.lock("k").ttl(TTL).permits(100).acquire();
    // The second manager meets a permit of the first one, and then learns how many are free.
    let mut held = Vec::new();
    for (locks, count) in [(&other, 50), (&locks, 20)] {
        for _ in 0..count {
            held.push(acquire(locks).await.unwrap());
        }
    }

    fleet.servers()[0].kill();
    assert!(acquire(&locks).await.unwrap_err().is_outage());
}

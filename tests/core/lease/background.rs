//! `release = background`: the function returns when its release is queued.

use futures_util::{StreamExt, stream};
use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::{Cluster, DEADLINE, Fleet, Mode, eventually};
use std::time::Duration;

const TTL: Duration = Duration::from_mins(1);

#[distributed_lock(key = "order:{id}", ttl = "60s", release = background, manager = locks)]
async fn update(locks: &LockManager, id: usize, body: impl FnOnce()) -> Result<(), LockError> {
    body();
    Ok(())
}

fn most_patient(fleet: &Fleet) -> LockManager {
    let builder = fleet.builder().node_timeout(Duration::from_secs(10));
    builder.build().unwrap()
}

async fn repeat(locks: &LockManager, calls: usize) {
    for call in 0..calls {
        let updated = update(locks, 1, || {}).await;
        updated.unwrap_or_else(|error| panic!("call {call}: {error}"));
    }
}

#[tokio::test]
async fn the_function_returns_before_its_release_arrives_and_a_shutdown_waits_for_it() {
    let fleet = Fleet::start(1).behind_proxies();
    let locks = most_patient(&fleet);
    let (proxy, server) = (&fleet.proxies()[0], &fleet.servers()[0]);
    let call = update(&locks, 1, || proxy.set(Mode::Blackhole));
    tokio::time::timeout(DEADLINE, call).await.unwrap().unwrap();
    assert!(server.exists("order:1"));
    let mut shutdown = Box::pin(locks.shutdown(Duration::ZERO));
    assert!(futures_util::poll!(&mut shutdown).is_pending());
    proxy.set(Mode::Pass);
    assert_eq!(shutdown.await.left, 0);
    assert!(!server.exists("order:1"));
}

/// A server that does not know the script gets the release again, behind the next request.
#[tokio::test]
async fn a_release_that_is_overtaken_refuses_no_later_call() {
    let fleet = Fleet::start(1).behind_proxies();
    let locks = fleet.patient_manager().await;
    let (proxy, server) = (&fleet.proxies()[0], &fleet.servers()[0]);
    let lock = locks.lock("k").ttl(TTL).release_in_background();
    for next in [
        lock.clone(),
        lock.clone().permits(1),
        locks.lock_all(["a", "k"]).ttl(TTL),
    ] {
        server.command::<()>(&["SCRIPT", "FLUSH"]);
        let first = lock.clone().run(|_| async { proxy.set(Mode::Blackhole) });
        first.await.unwrap();
        let mut next = Box::pin(next.acquire());
        assert!(futures_util::poll!(&mut next).is_pending());
        proxy.set(Mode::Pass);
        next.await.unwrap().release().await.unwrap();
    }
}

/// The server refuses the release once. Its retry would come later than the next call.
#[tokio::test]
async fn a_release_that_has_failed_is_counted_and_refuses_no_later_call() {
    for has_permits in [false, true] {
        let fleet = Fleet::start(1).behind_proxies();
        let locks = fleet.patient_manager().await;
        let (proxy, server) = (&fleet.proxies()[0], &fleet.servers()[0]);
        let allow = |rule| server.command::<()>(&["ACL", "SETUSER", lock_tests::acl::USER, rule]);
        let lock = locks.lock("k").ttl(TTL).release_in_background();
        let lock = if has_permits { lock.permits(1) } else { lock };
        let first = lock.clone().run(|_| async { proxy.set(Mode::Blackhole) });
        first.await.unwrap();
        allow("-del");
        proxy.set(Mode::Pass);
        let has_failed = || locks.stats().releases_unconfirmed == 1;
        eventually(DEADLINE, "the release fails", has_failed).await;
        allow("+del");
        lock.acquire().await.unwrap().release().await.unwrap();
        server.command::<()>(&["ACL", "LOG", "RESET"]);
    }
}

#[tokio::test]
async fn calls_on_one_key_are_never_busy() {
    let (fleet, cluster) = (Fleet::start(5), Cluster::start().await);
    repeat(&cluster.manager().await, 500).await;
    fleet.bootstrap().await;
    let locks = fleet.patient_manager().await;
    repeat(&locks, 500).await;
    fleet.servers()[0].pause();
    fleet.servers()[1].kill();
    repeat(&locks, 500).await;
}

/// The bodies end together, and no release is answered.
#[tokio::test]
async fn calls_wait_for_their_releases_if_these_fall_behind() {
    const CALLS: usize = 6000;
    let fleet = Fleet::start(1).behind_proxies();
    let locks = most_patient(&fleet);
    let all_hold = tokio::sync::Barrier::new(CALLS);
    let call = |key| {
        let lock = locks.lock(key).ttl(TTL).release_in_background();
        lock.run(|_| async {
            all_hold.wait().await;
        })
    };
    let mut calls = stream::iter(0..CALLS - 1).map(call).buffer_unordered(CALLS);
    let holding = eventually(6 * DEADLINE, "all hold their lock", || {
        locks.stats().acquired == CALLS as u64 - 1
    });
    tokio::select! {
        ended = calls.next() => panic!("{ended:?}"),
        () = holding => {}
    }
    fleet.proxies()[0].set(Mode::Blackhole);
    all_hold.wait().await;
    let mut returned = 0;
    // A poll may end early to let other tasks run, so this polls more often than there are calls.
    for _ in 0..3 * CALLS {
        returned += usize::from(futures_util::poll!(calls.next()).is_ready());
        tokio::task::yield_now().await;
    }
    assert!((1..=4096).contains(&returned), "{returned}");
    fleet.proxies()[0].set(Mode::Pass);
    assert_eq!(calls.count().await + returned, CALLS - 1);
    assert_eq!(locks.shutdown(DEADLINE).await.left, 0);
    assert_eq!(fleet.servers()[0].keys("[0-9]*"), [""; 0]);
}

#[tokio::test]
async fn a_record_must_be_confirmed() {
    let locks = LockManager::in_memory();
    let lock = locks.lock("k").ttl(TTL).release_in_background();
    let job = lock.clone().every(TTL).run(|_| async {}).await.unwrap_err();
    let result = lock.remember(TTL).run(|_| async { Ok::<_, ()>(1) }).await;
    for error in [job, result.unwrap_err()] {
        let is_invalid = matches!(error, LockError::InvalidCall { .. });
        assert!(
            is_invalid && error.to_string().contains("background"),
            "{error}"
        );
    }
}

mod long {
    #[tokio::test]
    async fn a_million_calls_on_one_key_are_never_busy() {
        let fleet = super::Fleet::start(1);
        let locks = fleet.patient_manager().await;
        for _ in 0..1000 {
            fleet.servers()[0].command::<()>(&["SCRIPT", "FLUSH"]);
            super::repeat(&locks, 1000).await;
        }
    }
}

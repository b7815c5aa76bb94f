//! `release = background` and `permits` inside another lock, `on_cancel = finish`, a job and a leader.

use futures_util::future::{join_all, try_join_all};
use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::{DEADLINE, Fleet, Mode, eventually};
use std::assert_matches;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use tokio::sync::{Barrier, oneshot};
use tokio::task::JoinHandle;

const TTL: Duration = Duration::from_mins(1);

#[derive(Clone, Copy, Debug)]
enum Outer {
    Lock,
    Finish,
    Job,
    Leader,
}

const ALL: [Outer; 4] = [Outer::Lock, Outer::Finish, Outer::Job, Outer::Leader];

impl Outer {
    /// Returns when the body has begun.
    async fn begin(
        self,
        locks: &LockManager,
        body: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<Result<(), LockError>> {
        let (signal, begun) = oneshot::channel();
        let body = async {
            signal.send(()).unwrap();
            body.await;
        };
        let lock = locks.lock("outer").ttl(TTL);
        let task = match self {
            Self::Lock => tokio::spawn(lock.run(|_| body)),
            Self::Finish => tokio::spawn(lock.finish_on_cancel().run(|_| body)),
            Self::Job => tokio::spawn(lock.every(TTL).run(|_| body)),
            Self::Leader => {
                let (leader, mut body) = (locks.lead("outer").ttl(TTL).graceful(), Some(body));
                tokio::spawn(leader.run(move |_| body.take().unwrap()))
            }
        };
        begun.await.unwrap();
        task
    }
}

#[distributed_lock(key = "inner", ttl = "60s", release = background, manager = locks)]
async fn update(locks: &LockManager, body: impl FnOnce()) -> Result<(), LockError> {
    body();
    Ok(())
}

#[distributed_lock(key = "inner", ttl = "60s", wait = forever, permits = 3, release = background, manager = locks)]
async fn export(locks: &LockManager, body: impl Future<Output = ()>) -> Result<(), LockError> {
    body.await;
    Ok(())
}

fn assert_released(fleet: &Fleet, outer: Outer) {
    let server = &fleet.servers()[0];
    let mut keys = server.keys("*inner*");
    keys.retain(|key| !key.ends_with(":lock-waits"));
    assert!(
        keys.is_empty() && !server.exists("outer"),
        "{outer:?}: {keys:?}"
    );
}

#[tokio::test]
async fn an_inner_function_does_not_wait_for_its_release() {
    for outer in ALL {
        let fleet = Arc::new(Fleet::start(1).behind_proxies());
        let locks = fleet.patient_manager().await;
        let (inside, network) = (locks.clone(), Arc::clone(&fleet));
        let body = async move {
            let proxy = &network.proxies()[0];
            update(&inside, || proxy.set(Mode::Blackhole))
                .await
                .unwrap();
            assert!(network.servers()[0].exists("inner"));
            // A function that waits would return after this failure.
            assert_eq!(inside.stats().releases_unconfirmed, 0);
            proxy.set(Mode::Pass);
            update(&inside, || {}).await.unwrap();
        };
        outer.begin(&locks, body).await.await.unwrap().unwrap();
        assert_eq!(locks.shutdown(DEADLINE).await.left, 0);
        assert_released(&fleet, outer);
    }
}

#[tokio::test]
async fn inner_functions_go_on_in_the_grace_time_of_a_shutdown() {
    for outer in ALL {
        let fleet = Fleet::start(1);
        let locks = fleet.patient_manager().await;
        let (inside, (go, may_go)) = (locks.clone(), oneshot::channel());
        let body = async move {
            may_go.await.unwrap();
            for _ in 0..30 {
                update(&inside, || {}).await.unwrap();
            }
            let (running, three) = (AtomicUsize::new(0), Barrier::new(3));
            let work = || async {
                assert!(running.fetch_add(1, SeqCst) < 3);
                three.wait().await;
                running.fetch_sub(1, SeqCst);
            };
            try_join_all((0..30).map(|_| export(&inside, work())))
                .await
                .unwrap();
        };
        let task = outer.begin(&locks, body).await;
        let mut shutdown = Box::pin(locks.shutdown(6 * DEADLINE));
        assert!(futures_util::poll!(&mut shutdown).is_pending());
        let refused = update(&locks, || {}).await;
        assert_matches!(refused, Err(LockError::ShuttingDown { .. }));
        go.send(()).unwrap();
        let (report, ended) = tokio::join!(shutdown, task);
        ended.unwrap().unwrap();
        assert_eq!((report.stopped, report.left), (0, 0), "{outer:?}");
        assert_released(&fleet, outer);
    }
}

#[tokio::test]
async fn a_function_that_is_stopped_leaves_no_permit() {
    for outer in ALL {
        let fleet = Fleet::start(1);
        let locks = fleet.patient_manager().await;
        let inside = locks.clone();
        let body = async move {
            join_all((0..10).map(|_| export(&inside, pending()))).await;
            pending::<()>().await;
        };
        let task = outer.begin(&locks, body).await;
        eventually(DEADLINE, "three permits are held", || {
            locks.stats().acquired == 4
        })
        .await;
        assert_eq!(locks.shutdown(Duration::ZERO).await.left, 0);
        assert!(task.await.unwrap().is_err());
        assert_eq!(locks.stats().acquired, 4);
        assert_released(&fleet, outer);
    }
}

//! How long a shutdown may take.

use super::*;

#[tokio::test]
async fn a_silent_node_does_not_delay_the_shutdown() {
    let fleet = Fleet::start(3).behind_proxies();
    let locks = fleet.ready_manager().await;
    let call = start_endless(&locks, "k").await;
    wait_until_on_all_nodes(&fleet).await;
    fleet.proxies()[0].set(Mode::Blackhole);
    let started = Instant::now();
    let report = locks.shutdown(Duration::ZERO).await;
    assert!(started.elapsed() < DEADLINE, "{:?}", started.elapsed());
    // The silent node has not confirmed its release.
    assert_eq!((report.stopped, report.left), (1, 1));
    assert_eq!(fleet.nodes_with("k"), 1);
    let returned = call.await.expect("the function panicked");
    returned.expect_err("the function returned");
}

#[tokio::test]
async fn an_outage_of_all_nodes_does_not_delay_the_shutdown() {
    let fleet = Fleet::start(3);
    let locks = fleet.ready_manager().await;
    let call = start_endless(&locks, "k").await;
    for server in fleet.servers() {
        server.kill();
    }
    let started = Instant::now();
    let report = locks.shutdown(Duration::from_millis(20)).await;
    assert!(started.elapsed() < DEADLINE, "{:?}", started.elapsed());
    assert_eq!((report.stopped, report.left), (1, 1));
    let returned = call.await.expect("the function panicked");
    returned.expect_err("the function returned");
}

#[tokio::test(start_paused = true)]
async fn the_shutdown_waits_for_the_grace_period_only_once() {
    let locks = LockManager::in_memory();
    let call = start_endless(&locks, "k").await;
    let grace = Duration::from_secs(25);
    let started = tokio::time::Instant::now();
    let report = locks.shutdown(grace).await;
    let took = started.elapsed();
    assert!(
        (grace..grace + Duration::from_millis(100)).contains(&took),
        "{took:?}"
    );
    assert_eq!((report.stopped, report.left), (1, 0));
    let returned = call.await.expect("the function panicked");
    returned.expect_err("the function returned");

    let started = tokio::time::Instant::now();
    locks.shutdown(Duration::MAX).await;
    assert!(started.elapsed() < Duration::from_millis(100));
}

/// The documentation promises the grace period plus twice the sum of one second and `node_timeout`.
#[tokio::test(start_paused = true)]
async fn a_function_that_does_not_stop_delays_the_shutdown_only_by_the_documented_time() {
    let locks = LockManager::in_memory();
    let request = request(&locks, "k").on_lost(OnLost::Continue);
    let call = start(request, |_| std::future::pending::<()>()).await;
    let grace = Duration::from_secs(25);
    let node_timeout = Duration::from_millis(50);
    let limit = grace + 2 * (Duration::from_secs(1) + node_timeout);
    let started = tokio::time::Instant::now();
    let report = locks.shutdown(grace).await;
    let took = started.elapsed();
    assert!((grace..=limit).contains(&took), "{took:?}");
    assert_eq!((report.stopped, report.left), (1, 1));
    call.abort();
}

mod heavy {
    use super::*;

    /// The shutdown releases so many locks in several steps. The silent node must not block the next step.
    #[tokio::test]
    async fn many_locks_are_released_on_the_other_nodes_if_one_is_silent() {
        let fleet = Fleet::start(3).behind_proxies();
        let locks = fleet.ready_manager().await;
        let acquiring: Vec<_> = (0..1000)
            .map(|key| tokio::spawn(request(&locks, &format!("k{key}")).wait(HOUR).acquire()))
            .collect();
        let mut leases = Vec::new();
        for acquiring in acquiring {
            let acquired = acquiring.await.expect("the request panicked");
            leases.push(acquired.expect("acquire failed"));
        }
        fleet.proxies()[0].set(Mode::Blackhole);
        let report = locks.shutdown(Duration::ZERO).await;
        assert_eq!((report.stopped, report.left), (1000, 1000));
        for server in &fleet.servers()[1..] {
            assert_eq!(server.keys("k*"), [""; 0]);
        }
    }

    /// Acquires and releases random locks until the manager rejects a request.
    async fn lock_until_shutdown(locks: LockManager, task: usize, calls: Arc<AtomicUsize>) {
        loop {
            let key = format!("k{}", (task + calls.load(Ordering::Relaxed)) % 8);
            let request = request(&locks, &key)
                .wait(HOUR)
                .fenced(task.is_multiple_of(4));
            let duration = Duration::from_millis(fastrand::u64(0..3));
            let returned = request.run(|_| async {
                calls.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(duration).await;
            });
            match returned.await {
                Ok(()) => {}
                Err(LockError::ShuttingDown { .. } | LockError::Lost { .. }) => return,
                Err(error) => panic!("{error:?}"),
            }
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_shutdown_under_load_leaves_no_keys() {
        let fleet = Fleet::start(5);
        fleet.bootstrap().await;
        for round in 0..60 {
            let locks = fleet.manager();
            ready(&locks).await;
            let calls = Arc::new(AtomicUsize::new(0));
            let tasks: Vec<_> = (0..32)
                .map(|task| {
                    let running = lock_until_shutdown(locks.clone(), task, Arc::clone(&calls));
                    tokio::spawn(running)
                })
                .collect();
            eventually(DEADLINE, "30 functions have run", || {
                calls.load(Ordering::Relaxed) > 30
            })
            .await;
            let grace = Duration::from_millis(round % 3);
            let report = locks.shutdown(grace).await;
            assert_eq!(report.left, 0, "round {round}");
            for key in 0..8 {
                assert_eq!(fleet.nodes_with(&format!("k{key}")), 0, "round {round}");
            }
            for task in tasks {
                task.await.expect("a request failed");
            }
        }
    }
}

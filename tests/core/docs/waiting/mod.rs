//! The recipes that wait, as `docs/recipes` prints them. Only the empty function at their end is replaced.

mod migration {
    use lock_runtime::{LockManager, memory};
    use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
    use std::time::Duration;
    include!("migration.rs");

    static APPLIED: AtomicU32 = AtomicU32::new(0);

    async fn apply_missing_steps() {
        if APPLIED.load(SeqCst) == 0 {
            tokio::time::sleep(Duration::from_mins(2)).await;
            APPLIED.fetch_add(1, SeqCst);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_replica_migrates_while_the_other_waits_and_logs_it() {
        lock_tests::logs::capture();
        let node = memory();
        let replica = async || {
            let locks = LockManager::builder()
                .prefix("")
                .node(node.clone())
                .build()
                .unwrap();
            locks.scope(migrate()).await.expect("within the wait");
            APPLIED.load(SeqCst)
        };
        assert_eq!(tokio::join!(replica(), replica()), (1, 1));
        let lines = crate::waiting::long_wait::lines();
        assert_eq!(lines, [crate::waiting::long_wait::line("migration")]);
    }
}

mod blocking {
    use lock_runtime::{LockError, LockManager};
    use lock_tests::{DEADLINE, Fleet, eventually, eventually_blocking};
    use std::ops::Range;
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
    use std::time::Duration;
    use tokio::task::JoinHandle;
    include!("blocking.rs");

    static RUNNING: AtomicUsize = AtomicUsize::new(0);
    static MOST: AtomicUsize = AtomicUsize::new(0);
    static BEGUN: AtomicUsize = AtomicUsize::new(0);
    /// The exports with a smaller id may end.
    static MAY_END: AtomicUsize = AtomicUsize::new(0);

    fn write_file(id: usize) {
        MOST.fetch_max(RUNNING.fetch_add(1, SeqCst) + 1, SeqCst);
        BEGUN.fetch_add(1, SeqCst);
        eventually_blocking(DEADLINE * 2, "it may end", || id < MAY_END.load(SeqCst));
        RUNNING.fetch_sub(1, SeqCst);
    }

    fn clients(locks: &LockManager, ids: Range<usize>) -> Vec<JoinHandle<std::io::Result<()>>> {
        lock_tests::require_own_process();
        ids.map(|id| tokio::spawn(locks.scope(export(id))))
            .collect()
    }

    async fn begun(count: usize) {
        eventually(DEADLINE, "exports begin", || BEGUN.load(SeqCst) >= count).await;
    }

    async fn hang_up(clients: Vec<JoinHandle<std::io::Result<()>>>) {
        for client in clients {
            client.abort();
            assert!(client.await.expect_err("it ran").is_cancelled());
        }
    }

    async fn refusal(locks: &LockManager) -> LockError {
        let request = locks.lock("exports").ttl(Duration::from_secs(30));
        request
            .permits(3)
            .acquire()
            .await
            .expect_err("all are held")
    }

    #[tokio::test]
    async fn nine_clients_hang_up_and_at_most_three_exports_run() {
        let fleet = Fleet::start(1);
        let replicas = [fleet.patient_manager().await, fleet.patient_manager().await];
        for (first, locks) in [0, 3, 6].into_iter().zip(replicas.iter().cycle()) {
            let clients = clients(locks, first..first + 3);
            MAY_END.store(first, SeqCst);
            begun(first + 3).await;
            hang_up(clients).await;
            for locks in &replicas {
                assert!(refusal(locks).await.is_busy());
            }
        }
        MAY_END.store(9, SeqCst);
        assert_eq!((BEGUN.load(SeqCst), MOST.load(SeqCst)), (9, 3));
    }

    #[tokio::test]
    async fn a_shutdown_waits_for_exports_whose_clients_are_gone() {
        let fleet = Fleet::start(1);
        let locks = fleet.patient_manager().await;
        let running = clients(&locks, 0..3);
        begun(3).await;
        hang_up(running).await;
        let waiting = clients(&locks, 3..9);
        let shutdown = async { (locks.shutdown(DEADLINE).await, RUNNING.load(SeqCst)) };
        let ((report, running), ()) = tokio::join!(shutdown, async {
            for client in waiting {
                client.await.unwrap().expect_err("a shutdown has begun");
            }
            assert!(refusal(&fleet.patient_manager().await).await.is_busy());
            MAY_END.store(9, SeqCst);
        });
        assert_eq!((report.stopped, running, BEGUN.load(SeqCst)), (0, 0, 3));
    }

    #[tokio::test]
    async fn a_thread_goes_on_without_its_permit_after_the_grace_time() {
        let fleet = Fleet::start(1);
        let locks = fleet.patient_manager().await;
        let stopped = clients(&locks, 0..3);
        begun(3).await;
        assert_eq!(locks.shutdown(Duration::ZERO).await.stopped, 3);
        for client in stopped {
            client.await.unwrap().expect_err("it was stopped");
        }
        let other = fleet.patient_manager().await;
        let _next = clients(&other, 3..4);
        begun(4).await;
        assert_eq!(RUNNING.load(SeqCst), 4);
        MAY_END.store(4, SeqCst);
    }
}

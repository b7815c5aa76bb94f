//! The recipes that wait, as `docs/recipes.md` prints them. Only the empty function at their end is replaced.

#[test]
fn the_page_prints_these_recipes() {
    let page = include_str!("../../../../docs/recipes.md");
    assert!(page.contains(include_str!("migration.rs")));
}

mod migration {
    use lock_runtime::{LockManager, memory};
    use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
    use std::time::Duration;
    include!("migration.rs");

    static APPLIED: AtomicU32 = AtomicU32::new(0);

    async fn apply_missing_steps() {
        if APPLIED.load(SeqCst) == 0 {
            tokio::time::sleep(Duration::from_secs(120)).await;
            APPLIED.fetch_add(1, SeqCst);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_replica_migrates_while_the_other_waits_and_logs_it() {
        lock_tests::logs::capture();
        let node = memory();
        let replica = async || {
            let locks = LockManager::builder().node(node.clone()).build().unwrap();
            locks.scope(migrate()).await.expect("within the wait");
            APPLIED.load(SeqCst)
        };
        assert_eq!(tokio::join!(replica(), replica()), (1, 1));
        let lines = crate::waiting::long_wait::lines();
        assert_eq!(lines, [crate::waiting::long_wait::line("migration")]);
    }
}

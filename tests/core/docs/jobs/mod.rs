//! The recipes for jobs, as `docs/guide/jobs.md` and `docs/recipes` print them. Only the empty function at their end is replaced.

mod renamed;

mod month {
    include!("month.rs");

    #[tokio::test]
    async fn the_job_skips_at_noon() {
        let billing = Billing::default();
        let noon = UNIX_EPOCH + YEAR_2030 + Duration::from_hours(12);
        LockManager::in_memory_at(noon)
            .scope(billing.remind())
            .await;
        assert_eq!(billing.0.load(Ordering::Relaxed), 0);
    }
}

/// 03:00 in Berlin is 02:00 in UTC.
mod cron {
    use crate::jobs::support::{work as send_all_open_invoices, *};
    include!("cron.rs");

    #[tokio::test(start_paused = true)]
    async fn it_runs_once_if_all_pods_are_down_across_the_due_time() {
        let old = start(start_jobs);
        until("01 01:59").await;
        tokio::time::sleep(SECOND * 59).await;
        stop(old).await;
        tokio::time::sleep(SECOND * 3).await;
        start(start_jobs);
        until("01 12:00").await;
        assert_eq!(begun(), ["01 02:00"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_rollout_during_the_run_leaves_one_success() {
        TAKES.set(MINUTE * 10);
        let old = start(start_jobs);
        until("01 02:02").await;
        start(start_jobs);
        stop(old).await;
        until("01 12:00").await;
        assert_eq!(begun(), ["01 02:00", "01 02:02"]);
        assert_eq!(SUCCESSES.get(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_night_of_panics_has_three_attempts_on_each_pod_and_the_next_night_runs() {
        lock_tests::logs::capture();
        PANICS.set(u32::MAX);
        start(start_jobs);
        until("01 12:00").await;
        assert_eq!(
            begun(),
            [["01 02:00"; 2], ["01 02:20"; 2], ["01 02:40"; 2]].concat()
        );
        assert_eq!(logged("panicked: by the test").len(), 6);
        PANICS.set(0);
        until("02 12:00").await;
        assert_eq!(begun(), ["02 02:00"]);
        assert_eq!(logged("job missed").len(), 2, "one line on each pod");
    }
}

mod setting {
    use crate::jobs::support::{work as send_all_digests, *};
    include!("setting.rs");

    fn at(time: &str) -> Cron {
        format!("{time} * * *").parse().unwrap()
    }

    fn follow(setting: &watch::Sender<Cron>) -> [LockManager; 2] {
        start(|locks| tokio::spawn(follow_schedule(locks.clone(), setting.subscribe())))
    }

    #[tokio::test(start_paused = true)]
    async fn an_earlier_time_applies_at_once_and_outlasts_its_sender() {
        let setting = watch::Sender::new(at("0 5"));
        follow(&setting);
        until("01 01:00").await;
        setting.send_replace(at("0 2"));
        until("01 12:00").await;
        drop(setting);
        until("02 12:00").await;
        assert_eq!(begun(), ["01 02:00", "02 02:00"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_neither_cancels_nor_repeats_a_running_job() {
        TAKES.set(MINUTE * 2);
        let setting = watch::Sender::new(at("0 3"));
        follow(&setting);
        until("01 03:01").await;
        setting.send_replace(at("30 2"));
        until("01 12:00").await;
        assert_eq!((begun(), SUCCESSES.get()), (vec!["01 03:00".into()], 1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_run_that_outlasts_a_change_starts_again_after_a_panic_and_a_rollout() {
        PANICS.set(1);
        TAKES.set(MINUTE * 3);
        let setting = watch::Sender::new(at("0 3"));
        let old = follow(&setting);
        until("01 03:01").await;
        setting.send_replace(at("50 2"));
        until("01 03:02").await;
        follow(&setting);
        stop(old).await;
        until("01 12:00").await;
        assert_eq!(begun(), ["01 03:00", "01 03:00", "01 03:02"]);
        assert_eq!(SUCCESSES.get(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_later_time_runs_again_on_that_day_until_its_window_has_closed() {
        let setting = watch::Sender::new(at("0 3"));
        follow(&setting);
        until("01 05:30").await;
        setting.send_replace(at("0 5"));
        until("01 08:01").await;
        setting.send_replace(at("0 7"));
        until("01 12:00").await;
        assert_eq!(begun(), ["01 03:00", "01 05:30"]);
    }
}

mod scheduler {
    use crate::jobs::support::{work as send_all_open_invoices, *};
    include!("scheduler.rs");

    #[tokio::test(start_paused = true)]
    async fn a_replica_that_waits_takes_over_after_a_panic_and_a_rollout() {
        let ring = |locks: &lock_runtime::LockManager| {
            tokio::spawn(locks.scope(send_invoices(time("01 00:00"))))
        };
        PANICS.set(1);
        TAKES.set(MINUTE * 2);
        let old = start(ring);
        until("01 00:01").await;
        start(ring);
        stop(old).await;
        until("01 02:00").await;
        assert_eq!(begun(), ["01 00:00", "01 00:00", "01 00:01"]);
        assert_eq!(SUCCESSES.get(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_restart_within_a_year_does_not_repeat_the_last_tick() {
        for _restart in 0..2 {
            pod().scope(send_invoices(time("01 00:00"))).await.unwrap();
            tokio::time::sleep(DAY * 399).await;
        }
        assert_eq!(SUCCESSES.get(), 1);
    }
}

mod exclusive {
    use crate::jobs::support::*;
    use std::sync::atomic::{AtomicU32, Ordering};
    include!("exclusive.rs");

    static CATALOG: tokio::sync::Mutex<Vec<String>> = tokio::sync::Mutex::const_new(Vec::new());
    static OVERLAPS: AtomicU32 = AtomicU32::new(0);

    async fn copy(products: &str) {
        if let Ok(mut catalog) = CATALOG.try_lock() {
            work().await;
            catalog.push(products.to_owned());
        } else {
            OVERLAPS.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn both_jobs_run_one_after_the_other_through_a_panic_and_a_rollout() {
        set_clock(time("01 03:00"));
        PANICS.set(1);
        TAKES.set(SECOND * 90);
        let old = start(start_jobs);
        until("01 03:01").await;
        start(start_jobs);
        stop(old).await;
        until("01 03:09").await;
        let mut imports = CATALOG.lock().await.clone();
        imports.sort();
        assert_eq!(imports, ["all", "changes", "changes"]);
        assert_eq!(OVERLAPS.load(Ordering::Relaxed), 0);
    }
}

mod leader {
    use crate::jobs::support::*;
    include!("leader.rs");

    async fn consume(_fence: u64) -> std::io::Result<()> {
        work().await;
        Err(std::io::Error::other("no database"))
    }

    #[tokio::test(start_paused = true)]
    async fn a_standby_takes_over_after_a_panic_and_a_rollout() {
        PANICS.set(1);
        TAKES.set(DAY);
        let old = start(start_indexer);
        until("01 00:05").await;
        start(start_indexer);
        let stopping = tokio::time::Instant::now();
        stop(old).await;
        assert!(stopping.elapsed() < SECOND);
        until("01 00:10").await;
        assert_eq!(begun(), ["01 00:00", "01 00:00", "01 00:05"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stored_term_shows_its_end_and_does_not_keep_the_lock() {
        let (terms, mut stored) = tokio::sync::mpsc::unbounded_channel();
        let leader = tokio::spawn(pod().lead("indexer").run(move |term| {
            terms.send(term).unwrap();
            std::future::pending::<()>()
        }));
        let term = stored.recv().await.unwrap();
        assert!(!term.lease().is_lost());
        leader.abort();
        leader.await.unwrap_err();
        assert!(term.lease().is_lost());
        drop(pod().lock("indexer").acquire().await.unwrap());
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_remains_after_each_replica_has_failed() {
        start(start_indexer);
        until("01 00:01").await;
        TAKES.set(DAY);
        until("01 00:02").await;
        assert_eq!(begun().last().expect("a term"), "01 00:01");
    }
}

mod sequence {
    use self::{step as import, step as report};
    use crate::jobs::support::*;
    include!("sequence.rs");

    async fn step() -> anyhow::Result<()> {
        work().await;
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn the_report_follows_a_whole_import_even_after_a_rollout() {
        TAKES.set(MINUTE * 10);
        let old = start(|locks| tokio::spawn(locks.repeat(nightly)));
        until("01 03:02").await;
        start(|locks| tokio::spawn(locks.repeat(nightly)));
        stop(old).await;
        until("01 04:00").await;
        assert_eq!(begun(), ["01 03:00", "01 03:02", "01 03:12"]);
    }
}

mod reports {
    use crate::jobs::support::*;
    use std::cell::RefCell;
    include!("reports.rs");

    thread_local!(static SENT: RefCell<Vec<(u32, SystemTime)>> = RefCell::default());

    async fn load_tenants() -> anyhow::Result<Vec<u32>> {
        tokio::task::yield_now().await;
        Ok(vec![1, 2, 3])
    }

    /// Tenant 2 fails until 03:10.
    async fn send_report(tenant: u32, night: SystemTime) -> anyhow::Result<()> {
        work().await;
        let began = begun().pop().unwrap();
        anyhow::ensure!(tenant != 2 || *began >= *"01 03:10");
        SENT.with_borrow_mut(|sent| sent.push((tenant, night)));
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn each_tenant_gets_one_report_for_the_due_time_through_a_failure_and_a_rollout() {
        let deploy = || start(|locks| tokio::spawn(locks.repeat(report_all)));
        TAKES.set(SECOND * 10);
        let old = deploy();
        until("01 03:00").await;
        tokio::time::sleep(SECOND * 5).await;
        deploy();
        stop(old).await;
        until("01 12:00").await;
        assert_eq!(SENT.take(), [1, 3, 2].map(|it| (it, time("01 03:00"))));
    }
}

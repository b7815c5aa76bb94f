//! Replicas on tokio's paused clock, which take their in-memory nodes for servers.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use tokio::task::AbortHandle;
use tokio::time::sleep;

use crate::admin::Inspection;
use crate::config::{DEFAULT_MAX_TTL, DEFAULT_NODE_TIMEOUT};
use crate::context::Context;
use crate::manager::{LockManager, ManagerInner};
use crate::node::{MemoryNode, Node};
use crate::quorum::{Fences, Quorum};
use crate::runtime::Runtime;
use crate::util::wall_clock::WallClock;
use crate::{LockError, LockRequest, Once};

const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

struct Site {
    nodes: Vec<MemoryNode>,
    clock: WallClock,
}

impl Site {
    /// Starts at midnight.
    fn start(nodes: usize) -> Self {
        let clock = WallClock::starting_at(UNIX_EPOCH + 20_000 * DAY);
        let nodes = (0..nodes).map(|_| MemoryNode::with_clock(clock.clone()));
        Self {
            nodes: nodes.collect(),
            clock,
        }
    }

    fn manager(&self) -> LockManager {
        let connect = |node: &MemoryNode| Arc::new(node.connection()) as Arc<dyn Node>;
        let nodes = self.nodes.iter().map(connect).collect();
        let mut context = Context::new("", DEFAULT_MAX_TTL, Runtime::of_caller());
        context.wall_clock = self.clock.clone();
        let quorum = Quorum::new(nodes, DEFAULT_NODE_TIMEOUT, Fences::default(), context);
        let inner = Arc::new(ManagerInner::new(quorum));
        LockManager { inner }
    }

    fn deploy(
        &self,
        schedule: impl FnOnce(LockRequest) -> LockRequest<Once>,
        outcome: Result<(), ()>,
    ) -> AbortHandle {
        let locks = self.manager();
        let job = schedule(locks.lock("job").name("billing::settle"));
        let repeat = locks.repeat(move || job.clone().run(async move |_| outcome));
        tokio::spawn(repeat).abort_handle()
    }

    fn lead(&self) -> AbortHandle {
        let lead = self.manager().lead("job").name("relay").restart();
        let work = |_| std::future::pending::<Result<(), LockError>>();
        tokio::spawn(lead.run(work)).abort_handle()
    }

    async fn job(&self) -> Inspection {
        self.manager().inspect("job").await.unwrap()
    }

    async fn row(&self) -> String {
        self.manager().list("job", 9).await.unwrap().to_string()
    }

    /// Checks each quarter of an hour.
    async fn assert_healthy_for(&self, time: Duration) {
        for _ in 0..time.as_secs() / 900 {
            let job = self.job().await;
            assert!(job.is_scheduled && !job.is_overdue, "{job}");
            sleep(15 * MINUTE).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_healthy_job_is_known_again_five_minutes_after_redis_has_lost_it() {
    for is_cron in [true, false] {
        let site = Site::start(1);
        let schedule = |job: LockRequest| {
            if is_cron {
                job.cron("0 3 * * *")
            } else {
                job.every(DAY)
            }
        };
        let replica = site.deploy(schedule, Ok(()));
        sleep(9 * HOUR).await;
        site.nodes[0].restart_empty();
        assert!(!site.job().await.is_job);

        sleep(5 * MINUTE + Duration::from_secs(1)).await;
        site.assert_healthy_for(2 * DAY).await;
        replica.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn each_job_is_announced_once_in_five_minutes_and_not_all_at_once() {
    const JOBS: usize = 200;
    let site = Site::start(1);
    let locks = site.manager();
    for number in 0..JOBS {
        let job = locks.lock(format!("job:{number}")).cron("0 3 * * *");
        tokio::spawn(locks.repeat(move || job.clone().run(async |_| ())));
    }
    sleep(10 * MINUTE).await;

    let mut by_minute = Vec::new();
    for _ in 0..5 {
        site.nodes[0].restart_empty();
        sleep(MINUTE).await;
        by_minute.push(locks.list("job", JOBS).await.unwrap().locks.len());
    }
    // An announcement at the very moment of a restart can be missed.
    let total: usize = by_minute.iter().sum();
    assert!(total.abs_diff(JOBS) < 10, "{by_minute:?}");
    assert!(by_minute.iter().all(|it| *it < JOBS / 2), "{by_minute:?}");
}

#[tokio::test(start_paused = true)]
async fn a_rarer_schedule_whose_window_is_done_is_not_overdue() {
    let site = Site::start(1);
    let old = site.deploy(|job| job.cron("0 * * * *"), Ok(()));
    sleep(3 * HOUR + 10 * MINUTE).await;
    old.abort();
    site.deploy(|job| job.cron("0 3 * * *"), Ok(()));
    sleep(MINUTE).await;
    site.assert_healthy_for(2 * DAY).await;
}

#[tokio::test(start_paused = true)]
async fn a_last_run_of_an_old_replica_does_not_bring_back_its_schedule() {
    // The replicas' random delays decide which one runs at 03:00.
    for hours in [9, 2, 2, 2, 2, 2, 2] {
        let site = Site::start(1);
        let old = site.deploy(|job| job.cron("0 * * * *"), Ok(()));
        sleep(hours * HOUR + 58 * MINUTE).await;
        let new = site.deploy(|job| job.cron("0 3 * * *"), Ok(()));
        sleep(3 * MINUTE).await;
        old.abort();
        sleep(5 * MINUTE).await;
        site.assert_healthy_for(DAY).await;
        new.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn a_missed_job_stays_overdue_after_a_node_and_then_a_replica_restart() {
    let site = Site::start(5);
    let deploy = || site.deploy(|job| job.cron("0 3 * * *"), Ok(()));
    let replica = deploy();
    sleep(HOUR).await;
    replica.abort();
    sleep(8 * HOUR).await;

    site.nodes[0].restart_empty();
    deploy();
    sleep(HOUR).await;
    assert!(site.job().await.is_overdue);
}

#[tokio::test(start_paused = true)]
async fn announcements_do_not_postpone_a_job_that_has_stopped_succeeding() {
    let site = Site::start(1);
    let replica = site.deploy(|job| job.every(DAY), Ok(()));
    sleep(HOUR).await;
    replica.abort();
    site.deploy(|job| job.every(DAY), Err(()));

    sleep(28 * HOUR + 58 * MINUTE).await;
    assert!(!site.job().await.is_overdue);
    sleep(4 * MINUTE).await;
    assert!(site.job().await.is_overdue);
}

#[tokio::test(start_paused = true)]
async fn a_row_names_its_job_and_says_since_when_no_replica_has_had_it() {
    let site = Site::start(3);
    let replica = site.deploy(|job| job.cron("0 3 * * *"), Ok(()));
    sleep(HOUR).await;
    let row = site.row().await;
    assert!(row.contains("`billing::settle`, cron 0 3 * * *"), "{row}");
    assert!(!row.contains("no replica"), "{row}");

    replica.abort();
    sleep(9 * MINUTE).await;
    assert!(!site.row().await.contains("no replica"));
    sleep(7 * MINUTE).await;
    let row = site.row().await;
    assert!(
        row.contains("no replica has had it since 2024-10-04T0"),
        "{row}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_deleted_leader_keeps_its_row_for_a_day_unless_it_was_short_lived() {
    let site = Site::start(3);
    let short = site.lead();
    sleep(MINUTE / 2).await;
    short.abort();
    sleep(2 * MINUTE).await;
    assert!(!site.row().await.contains("relay"));

    let leader = site.lead();
    sleep(HOUR).await;
    let (lock, row) = (site.job().await, site.row().await);
    assert!(lock.is_leader() && !lock.is_job && !lock.is_scheduled);
    assert!(row.contains("leader `relay`"), "{row}");
    assert!(!row.contains("nobody"), "{row}");

    leader.abort();
    sleep(23 * HOUR).await;
    let row = site.row().await;
    assert!(row.contains("nobody leads; no replica has had it"), "{row}");
    sleep(HOUR + MINUTE).await;
    assert!(!site.row().await.contains("relay"));
}

#[tokio::test(start_paused = true)]
async fn a_key_can_pass_from_a_job_to_a_leader_and_back() {
    let site = Site::start(1);
    let replica = site.deploy(|job| job.cron("0 * * * *"), Ok(()));
    sleep(MINUTE).await;
    replica.abort();

    let leader = site.lead();
    sleep(2 * HOUR).await;
    let lock = site.job().await;
    assert!(lock.is_leader() && !lock.is_job, "{lock}");
    assert!(!lock.to_string().contains("no success recorded"), "{lock}");
    leader.abort();

    let tick = site.clock.now();
    let cron_job = site.manager().lock("job").wait(HOUR).tick(tick);
    cron_job.run(async |_| ()).await.unwrap();
    sleep(MINUTE).await;
    assert!(!site.job().await.is_leader());
}

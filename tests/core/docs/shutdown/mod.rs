//! The printed code for a consumer, two servers, a cancellation token and a slow startup.

use crate::lease::shutdown::HOUR;
use crate::lease::shutdown::serve::{SECOND, raise};
use libc::SIGTERM;
use lock_runtime::{LockError, LockManager, StopSignal, distributed_lock, stop_signal};
use lock_tests::{DEADLINE, Disk, Fleet, eventually};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

include!("consumer.rs");
include!("startup.rs");
include!("token.rs");
include!("two_servers.rs");

/// A broker that keeps each message until it is acknowledged, and puts a rejected one at the end of the queue.
#[derive(Clone, Default)]
struct Queue {
    undelivered: watch::Sender<VecDeque<String>>,
    acknowledged: watch::Sender<Vec<String>>,
    rejected: watch::Sender<usize>,
}

impl Queue {
    fn with(messages: &str) -> Self {
        let queue = Self::default();
        let messages = messages.split(' ').map(str::to_owned);
        queue.undelivered.send_replace(messages.collect());
        queue
    }

    async fn receive(&self) -> anyhow::Result<String> {
        self.undelivered
            .subscribe()
            .wait_for(|it| !it.is_empty())
            .await?;
        let mut message = None;
        self.undelivered.send_modify(|it| message = it.pop_front());
        Ok(message.unwrap())
    }

    async fn acknowledge(&self, message: String) -> anyhow::Result<()> {
        tokio::task::yield_now().await;
        self.acknowledged.send_modify(|it| it.push(message));
        Ok(())
    }

    async fn reject(&self, message: String) -> anyhow::Result<()> {
        tokio::task::yield_now().await;
        self.rejected.send_modify(|count| *count += 1);
        self.undelivered.send_modify(|it| it.push_back(message));
        Ok(())
    }

    fn acknowledged(&self) -> usize {
        self.acknowledged.borrow().len()
    }
}

#[distributed_lock(key = "order:{message}", ttl = "30s", max_hold = "1m")]
async fn process(message: &str) -> anyhow::Result<()> {
    anyhow::ensure!(message != "invalid", "the message is invalid");
    if message == "endless" {
        sleep(HOUR).await;
    }
    Ok(())
}

#[distributed_lock(key = "report", every = "1h", max_hold = "30d", name = "report")]
async fn send_report() -> Result<(), LockError> {
    sleep(10 * SECOND).await;
    Ok(())
}

async fn run_migrations() -> anyhow::Result<()> {
    sleep(10 * SECOND).await;
    Ok(())
}

fn routes() -> axum::Router {
    axum::Router::new()
}

async fn listener() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

async fn spawn_service(locks: &LockManager, queue: &Queue) -> JoinHandle<anyhow::Result<()>> {
    lock_tests::require_own_process();
    tokio::spawn(locks.scope(run(locks.clone(), listener().await, queue.clone())))
}

#[tokio::test]
async fn the_consumer_loses_no_message_through_a_busy_lock_and_an_outage() {
    let fleet = Fleet::start(1);
    let (locks, queue) = (fleet.patient_manager().await, Queue::with("7"));
    let server = &fleet.servers()[0];
    server.command::<()>(&["SET", "order:7", "other", "PX", "600000"]);
    let service = spawn_service(&locks, &queue).await;
    eventually(DEADLINE, "the lock is busy", || locks.stats().busy > 0).await;
    server.kill();
    eventually(DEADLINE, "Redis is down", || locks.stats().no_quorum > 0).await;
    assert_eq!(queue.acknowledged(), 0);

    server.restart(Disk::Lose).await;
    eventually(DEADLINE, "it is processed", || queue.acknowledged() == 1).await;
    raise(SIGTERM);
    service.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_rollout_leaves_an_unfinished_message_to_the_broker() {
    for locks in [LockManager::unavailable(), LockManager::in_memory()] {
        let queue = Queue::with("endless");
        let mut service = spawn_service(&locks, &queue).await;
        timeout(10 * SECOND, &mut service).await.unwrap_err();

        raise(SIGTERM);
        service.await.unwrap().unwrap();
        assert_eq!(queue.acknowledged(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_that_fails_or_hangs_blocks_neither_the_queue_nor_the_service() {
    let queue = Queue::with("invalid endless 7");
    let mut service = spawn_service(&LockManager::in_memory(), &queue).await;
    timeout(90 * SECOND, &mut service).await.unwrap_err();
    assert_eq!(*queue.acknowledged.borrow(), ["7"]);
}

#[tokio::test(start_paused = true)]
async fn during_an_outage_the_consumer_gives_back_one_message_per_second() {
    let queue = Queue::with("1 2 3");
    let mut service = spawn_service(&LockManager::unavailable(), &queue).await;
    timeout(SECOND * 19 / 2, &mut service).await.unwrap_err();
    assert_eq!((*queue.rejected.borrow(), queue.acknowledged()), (10, 0));
}

#[tokio::test(start_paused = true)]
async fn a_signal_during_or_after_a_slow_startup_cuts_off_no_job() {
    for (signal_at, has_run) in [(5, false), (19, true)] {
        let locks = LockManager::in_memory();
        let mut service = tokio::spawn(start(locks.clone(), listener().await));
        timeout(signal_at * SECOND, &mut service).await.unwrap_err();

        raise(SIGTERM);
        timeout(HOUR, service).await.unwrap().unwrap().unwrap();
        let stats = locks.stats();
        assert_eq!((stats.acquired > 0, stats.stopped), (has_run, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_signal_or_the_token_stops_the_servers_and_waits_for_the_tasks() {
    for by_signal in [false, true] {
        let locks = LockManager::in_memory();
        let (token, tasks) = (CancellationToken::new(), TaskTracker::new());
        let cancelled = token.clone().cancelled_owned();
        let task = tasks.spawn(async {
            cancelled.await;
            sleep(20 * SECOND).await;
        });
        let service = spawn_service(&locks, &Queue::default()).await;
        let link = locks.serve(|stop| link_token(stop, token.clone(), tasks));
        let mut link = link.drain_timeout(HOUR);
        timeout(10 * SECOND, &mut link).await.unwrap_err();

        if by_signal {
            raise(SIGTERM);
        } else {
            token.cancel();
        }
        timeout(HOUR, link).await.unwrap().unwrap();
        assert!(task.is_finished());
        timeout(HOUR, service).await.unwrap().unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_that_ignores_the_token_does_not_keep_the_service_running() {
    let locks = LockManager::in_memory();
    let (token, tasks) = (CancellationToken::new(), TaskTracker::new());
    tasks.spawn(std::future::pending::<()>());
    token.cancel();

    let service = spawn_service(&locks, &Queue::default()).await;
    let link = locks.serve(|stop| link_token(stop, token, tasks));
    timeout(HOUR, link).await.unwrap().unwrap_err();
    timeout(HOUR, service).await.unwrap().unwrap().unwrap_err();
}

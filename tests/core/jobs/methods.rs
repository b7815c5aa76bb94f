//! A `&self` method is a job or a leader in one line.

use super::TTL;
use super::support::*;
use lock_runtime::{LockError, Term, distributed_lock};
use lock_tests::logs;
use std::assert_matches;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::{spawn, time::sleep};

/// It is not `Clone`.
#[derive(Default)]
struct Billing {
    calls: AtomicU32,
}

impl Billing {
    #[distributed_lock(
        key = "invoices",
        ttl = "30s",
        cron = "0 3 * * *",
        max_hold = "30d",
        name = "invoices"
    )]
    async fn send_invoices(&self) -> Result<(), LockError> {
        self.count().await;
        Ok(())
    }

    #[distributed_lock(key = "remind:{days}", ttl = "30s", every = "24h", max_hold = "30d")]
    async fn remind(&self, days: u32) {
        self.count().await;
    }

    async fn count(&self) {
        work().await;
        self.calls.fetch_add(1, Ordering::Relaxed);
    }

    async fn fence(&self, term: Term) -> u64 {
        self.count().await;
        term.fence()
    }

    /// Its error is not `Send`.
    async fn relay(&self, _: Term) -> Result<u32, Box<dyn Error>> {
        self.count().await;
        match self.calls.load(Ordering::Relaxed) {
            ..3 => Err("no database".into()),
            calls => Ok(calls),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_method_of_a_value_is_a_job_with_attempts() {
    PANICS.set(1);
    start(|locks| spawn(locks.repeat_with(Billing::default(), Billing::send_invoices)));
    until("02 12:00").await;
    assert_eq!(begun(), ["01 03:00", "01 03:00", "02 03:00"]);
}

#[tokio::test(start_paused = true)]
async fn jobs_share_an_arc_until_the_shutdown() {
    let (locks, billing) = (pod(), Arc::new(Billing::default()));
    let invoices = spawn(locks.repeat_with(billing.clone(), Billing::send_invoices));
    let remind = async |billing: &Billing| billing.remind(30).await;
    let reminders = spawn(locks.repeat_with(billing.clone(), remind));
    until("01 12:00").await;
    assert_eq!(billing.calls.load(Ordering::Relaxed), 2);
    locks.shutdown(MINUTE).await;
    assert_matches!(invoices.await, Ok(Ok(())));
    assert_matches!(reminders.await, Ok(Ok(())));
    assert_eq!(Arc::strong_count(&billing), 1);
}

#[tokio::test(start_paused = true)]
async fn the_warning_names_a_method_that_is_no_job() {
    logs::capture();
    spawn(pod().repeat_with(Billing::default(), Billing::count));
    sleep(MINUTE).await;
    assert!(logged("before it reached a job")[0].contains("Billing::count"));
}

#[tokio::test(start_paused = true)]
async fn a_method_is_a_leader() {
    let leader = pod().lead("outbox").ttl(TTL);
    let first = spawn(leader.clone().run_with(Billing::default(), Billing::fence)).await;
    let second = spawn(leader.run_with(Arc::new(Billing::default()), Billing::fence)).await;
    assert_matches!((first, second), (Ok(Ok(first)), Ok(Ok(second))) if first < second);
}

#[tokio::test(start_paused = true)]
async fn a_method_is_restarted_on_the_same_value() {
    let leader = pod().lead("outbox").ttl(TTL).restart();
    let owned = spawn(leader.clone().run_with(Billing::default(), Billing::relay));
    assert_matches!(owned.await, Ok(Ok(3)));
    let shared = spawn(leader.run_with(Arc::new(Billing::default()), Billing::relay));
    assert_matches!(shared.await, Ok(Ok(3)));
}

#[async_trait::async_trait]
trait Invoices {
    async fn send(&self) -> Result<(), LockError>;

    async fn lead(&self, term: Term) -> u64;
}

#[async_trait::async_trait]
impl Invoices for Billing {
    #[distributed_lock(
        key = "invoices",
        ttl = "30s",
        cron = "0 3 * * *",
        max_hold = "30d",
        name = "invoices"
    )]
    async fn send(&self) -> Result<(), LockError> {
        self.count().await;
        Ok(())
    }

    async fn lead(&self, term: Term) -> u64 {
        self.fence(term).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_closure_leads_with_a_method_under_async_trait() {
    let lead = async |b: &Billing, term: Term| b.lead(term).await;
    let leader = pod().lead("billing").ttl(TTL);
    let fence = spawn(leader.run_with(Billing::default(), lead)).await;
    assert_matches!(fence, Ok(Ok(1..)));
}

#[tokio::test(start_paused = true)]
async fn a_closure_calls_a_method_under_async_trait() {
    start(|locks| spawn(locks.repeat_with(Billing::default(), async |b: &Billing| b.send().await)));
    until("02 12:00").await;
    assert_eq!(begun(), ["01 03:00", "02 03:00"]);
}

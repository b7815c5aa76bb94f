//! No-op replacements for the metrics types, used when no metrics feature is enabled.
#![expect(
    clippy::unused_self,
    reason = "the same functions use it if the feature is on"
)]

use std::future::Ready;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use super::{
    AcquisitionOutcome, Cancellation, Failure, Loss, NodeState, QuorumOutcome, RenewalOutcome,
    ResultOutcome, TransactionOutcome,
};

#[derive(Debug)]
pub(crate) struct Meters(());

impl Meters {
    pub(crate) fn new() -> Self {
        Self(())
    }

    pub(crate) fn of(&self, _: &'static str) -> CallMetrics {
        CallMetrics(())
    }
}

#[derive(Clone, Debug)]
pub(crate) struct CallMetrics(());

impl CallMetrics {
    pub(crate) fn call(&self) -> WaitingCall {
        WaitingCall(())
    }

    pub(crate) fn begin_term(&self) -> Leading {
        Leading(())
    }

    pub(crate) fn init_leader_series(&self) {}
    pub(crate) fn leader_failed(&self) {}
    pub(crate) fn handed_over(&self) {}
    pub(crate) fn held(&self, _: Duration, _: Option<Duration>) {}
    pub(crate) fn cancelled(&self, _: Cancellation) {}
    pub(crate) fn init_result_counters(&self) {}
    pub(crate) fn result(&self, _: ResultOutcome) {}
    pub(crate) fn init_transaction_counters(&self) {}
    pub(crate) fn init_without_redis_counter(&self) {}
    pub(crate) fn without_redis(&self) {}
    pub(crate) fn transaction(&self, _: TransactionOutcome) {}
    pub(crate) fn lost(&self, _: Loss) {}
    pub(crate) fn renewed(&self, _: RenewalOutcome) {}
    pub(crate) fn first_overdue(&self, _: impl FnOnce() -> Option<SystemTime>) {}
    pub(crate) fn overdue(&self, _: impl FnOnce() -> Option<SystemTime>) {}
    pub(crate) fn release_failed(&self) {}
    pub(crate) fn job(&self, _: Option<Duration>) {}
    pub(crate) fn succeeded(&self, _: Duration) {}
}

#[derive(Debug)]
pub(crate) struct Leading(());

#[derive(Debug)]
pub(crate) struct WaitingCall(());

impl WaitingCall {
    pub(crate) fn ended(self, _: AcquisitionOutcome) {}
}

#[derive(Debug)]
pub(crate) struct NodeMeter(());

impl NodeMeter {
    pub(crate) fn new(_: &Arc<str>) -> Self {
        Self(())
    }

    pub(crate) fn answered(&self, _: Instant) {}
    pub(crate) fn failed(&self, _: Failure) {}
}

pub(crate) fn count_attempt(_: QuorumOutcome) {}
pub(crate) fn count_refused(_: &'static str) {}

pub(crate) fn watch(
    _: &Arc<str>,
    _: &str,
    _: i64,
    _: impl Fn() -> Option<NodeState>,
) -> Option<Ready<()>> {
    None
}

//! The record of a job with `cron` has its next due time. Until then, an operator's request for a run is refused as done.

use std::sync::Arc;
use std::time::SystemTime;

use super::record::Tick;
use crate::key::LockKey;
use crate::node::{Record, latest};
use crate::quorum::Quorum;

impl Quorum {
    /// The schedule has changed, so the run for this tick is followed by an earlier due time. If that gets lost, the next call of
    /// `repeat` corrects it again. The time only moves back, so replicas with different schedules do not take turns.
    pub(crate) fn advance_next_due(self: &Arc<Self>, key: LockKey, tick: u64, next: SystemTime) {
        let (quorum, next_due) = (Arc::clone(self), Tick::from(next).number.unwrap_or(0));
        self.runtime.spawn(async move {
            let states = quorum.inspect(&key).await;
            let records = states
                .iter()
                .flatten()
                .filter_map(|state| state.record.as_ref());
            let last = latest(records).1.cloned();
            let Some(mut kept) =
                last.filter(|it| it.record.order.tick == tick && it.record.next_due > next_due)
            else {
                return;
            };
            let mut record = Record {
                next_due,
                ..Record::clone(&kept.record)
            };
            // Only a later record replaces another one.
            record.order.token += 1;
            kept.record = Arc::new(record);
            quorum.send_record(&key, |_| kept).await;
        });
    }
}

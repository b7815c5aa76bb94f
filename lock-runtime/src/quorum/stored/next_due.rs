//! Corrects the next due time in a cron job's last-run record. Until that time, an operator's rerun request is rejected
//! because the job is done.

use std::sync::Arc;
use std::time::SystemTime;

use crate::key::LockKey;
use crate::node::{Record, latest};
use crate::quorum::Quorum;
use crate::schedule::Tick;

impl Quorum {
    /// Moves the next due time in the record for `tick` to the earlier time `next`, after a schedule change. If this
    /// background write is lost, the next call of `repeat` makes it again. The time only ever moves earlier, so service
    /// replicas with different schedules do not keep overwriting each other.
    pub(crate) fn advance_next_due(self: &Arc<Self>, key: LockKey, tick: u64, next: SystemTime) {
        let quorum = Arc::clone(self);
        let next_due = Tick::from(next).number.unwrap_or(0);
        self.context.runtime.spawn(async move {
            let states = quorum.inspect(&key, &[]).await;
            let records = states
                .iter()
                .flatten()
                .filter_map(|state| state.record.as_ref());
            let last = latest(records).1.cloned();
            let Some(mut stored) =
                last.filter(|it| it.record.order.tick == tick && it.record.next_due > next_due)
            else {
                return;
            };
            let mut record = Record {
                next_due,
                ..Record::clone(&stored.record)
            };
            // Increase the token, because a node replaces a record only with one that sorts later.
            record.order.token += 1;
            stored.record = Arc::new(record);
            quorum.send_record(&key, |_| stored).await;
        });
    }
}

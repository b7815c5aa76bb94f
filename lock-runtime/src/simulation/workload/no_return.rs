//! Simulates a payment's point of no return, and an operator who later checks for its result or in-doubt marker.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::Worker;
use super::history::{count, record};
use crate::LockError;
use crate::lease::Lease;
use crate::simulation::coverage::Situation;
use crate::simulation::network::Shared;
use crate::simulation::results::BodyId;
use crate::simulation::results::marks::Passed;
use crate::simulation::scenario::{ALL_NODES_VOTE, MAX_TTL};

/// The plan for a point of no return: when the body reaches it, and how long the body waits for confirmation.
#[derive(Clone, Copy)]
pub(super) struct Point {
    after: Duration,
    max_wait: Duration,
}

impl Point {
    /// Tries to pass the point of no return and records the outcome. Returns whether the body may continue.
    pub(super) async fn pass(
        self,
        shared: &Shared,
        key: &str,
        body: BodyId,
        lease: &Lease,
    ) -> bool {
        sleep(self.after).await;
        let situation = match timeout(self.max_wait, lease.point_of_no_return()).await {
            Ok(Ok(())) => {
                let token = lease.fence().unwrap_or(0);
                record(shared, key, |history| {
                    history.marks.passed.push(Passed { body, token });
                });
                Situation::Passed
            }
            Ok(Err(LockError::InDoubt { .. })) => Situation::InDoubt,
            Ok(Err(LockError::NoQuorum { .. })) => Situation::MarkUnconfirmed,
            Ok(Err(LockError::Lost { .. })) => Situation::LostBeforePoint,
            Ok(Err(error)) => {
                let violation = format!("{key} has an unexpected error: {error}");
                shared.network().recorder.violations.push(violation);
                return false;
            }
            Err(_) => Situation::MarkCancelled,
        };
        count(shared, situation, true);
        situation == Situation::Passed
    }
}

impl Worker {
    /// Plans a body's point of no return, or returns `None` if the body has none. Worlds without in-doubt markers draw
    /// no random number here, so their random sequences are unaffected.
    pub(super) fn plan_point(&mut self) -> Option<Point> {
        if !self.shared.scenario.has_marks() || self.rng.one_in(10) {
            return None;
        }
        let longest = if self.rng.one_in(4) { 120 } else { 5 };
        Some(Point {
            after: self.up_to(longest),
            max_wait: if self.rng.one_in(10) {
                self.up_to(10)
            } else {
                Duration::from_millis(MAX_TTL)
            },
        })
    }

    /// Inspects each key on which a body passed its point of no return, and records any that has neither a result nor
    /// an in-doubt marker. Call this after the last fault.
    pub(super) async fn inspect_passed_keys(&self) {
        // Skip bodies that started after the nodes recovered, because they could replace their marker with a result
        // during the inspection.
        let last = |key: &str| {
            record(&self.shared, key, |history| {
                let mut passed = history.marks.passed.iter();
                let is_old = |last: &&Passed| history.bodies[last.body].began_at < ALL_NODES_VOTE;
                passed.rfind(is_old).map(|passed| passed.token)
            })
        };
        let keys = (0..self.shared.scenario.keys).map(|key| format!("key-{key}"));
        let keys: Vec<_> = keys.filter_map(|key| Some((last(&key)?, key))).collect();
        for (token, key) in keys {
            let seen = self.manager.inspect(&key).await.expect("a valid key");
            count(&self.shared, Situation::DoubtSeen, seen.doubt.is_some());
            if seen.result.is_none() && seen.doubt.is_none() {
                record(&self.shared, &key, |history| {
                    history.marks.missing_token = Some(token);
                });
            }
        }
    }
}

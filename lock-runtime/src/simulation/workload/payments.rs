//! The workload of clients that call functions with `remember`, modelled as payments.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::Worker;
use super::history::{count, record};
use super::no_return::Point;
use crate::lease::Lease;
use crate::manager::LockRequest;
use crate::simulation::coverage::Situation;
use crate::simulation::results::{Body, Returned};
use crate::simulation::scenario::{FAULTS_END, MAX_TTL, MAX_WAIT, MOVING_TTL, refusal};
use crate::{LockError, OnLost};

/// The TTL of stored results, long enough that none expires during a simulation.
const RESULT_TTL: Duration = Duration::from_hours(1);

#[derive(Clone, Copy)]
struct Plan {
    duration: Duration,
    succeeds: bool,
    stops_on_cancel: bool,
    point: Option<Point>,
}

impl Worker {
    /// Makes a payment with random options, or occasionally interferes with its key. Recent keys are preferred, because
    /// little can go wrong once all nodes have a result.
    pub(super) async fn pay_at_random(&mut self) {
        let newest = self.clock.now() * self.shared.scenario.keys as u64 / FAULTS_END;
        let newest = usize::try_from(newest).expect("a small number");
        let age = [0, 0, 0, 1, 1, self.rng.index(newest + 1)][self.rng.index(6)];
        let key = format!("key-{}", newest.saturating_sub(age));
        let began_at = self.clock.now();
        record(&self.shared, &key, |history| history.calls.push(began_at));
        if self.shared.scenario.has_moving_locks() {
            return self.pay_slowly(&key).await;
        }
        let longest = if self.rng.one_in(3) { MAX_TTL } else { 120 };
        let ttl = Duration::from_millis(self.rng.between(60, longest));
        let on_lost = if self.rng.one_in(2) {
            OnLost::Continue
        } else {
            OnLost::Cancel
        };
        let request = self.manager.lock(&key).ttl(ttl).wait(self.up_to(300));
        let request = request.extend(self.rng.one_in(2)).on_lost(on_lost);
        let longest = if self.rng.one_in(2) { 250 } else { 20 };
        let point = self.plan_point();
        let plan = Plan {
            duration: self.up_to(longest),
            succeeds: !self.rng.one_in(5),
            stops_on_cancel: self.rng.one_in(3) && point.is_none(),
            point,
        };
        match self.rng.index(40) {
            0 => {
                if self.manager.clear_result(&key).await.is_ok() {
                    self.count(Situation::ResultCleared, true);
                    record(&self.shared, &key, |history| {
                        history.cleared_at = history.cleared_at.max(began_at);
                    });
                }
            }
            1 => {
                record(&self.shared, &key, |history| history.was_forced = true);
                drop(self.manager.force_release(&key).await);
            }
            // A fenced call without `remember` raises the fencing token, and ignores the result.
            2 => drop(request.fenced(true).run(|_| sleep(plan.duration)).await),
            3..12 => {
                let cancel_after = self.up_to(100);
                let call = timeout(cancel_after, self.pay(&key, request, plan)).await;
                self.count(Situation::CallDropped, call.is_err());
            }
            _ => drop(self.pay(&key, request, plan).await),
        }
    }

    async fn pay_slowly(&mut self, key: &str) {
        let request = self
            .manager
            .lock(key)
            .ttl(Duration::from_millis(MOVING_TTL));
        let request = request.wait(self.up_to(MAX_TTL));
        let plan = Plan {
            duration: Duration::from_millis(self.rng.between(4 * MOVING_TTL, 7 * MOVING_TTL)),
            succeeds: true,
            stops_on_cancel: true,
            point: None,
        };
        drop(self.pay(key, request, plan).await);
    }

    /// The holder starts one long payment, and the rival keeps trying the same key until it has a result.
    pub(super) async fn hold_or_compete(self) {
        let (delay, duration) = match self.client {
            refusal::HOLDER => (0, refusal::BODY),
            _ => (50, 0),
        };
        let plan = Plan {
            duration: Duration::from_millis(duration),
            succeeds: true,
            stops_on_cancel: true,
            point: None,
        };
        let key = "key-0";
        let request = self
            .manager
            .lock(key)
            .ttl(Duration::from_millis(refusal::TTL));
        sleep(Duration::from_millis(delay)).await;
        while self.pay(key, request.clone(), plan).await.is_err() {
            sleep(Duration::from_millis(5)).await;
        }
        self.shared.network().recorder.finished_workers += 1;
    }

    /// Checks liveness: once the faults have ended, every caller must get a stored result or run its body.
    pub(super) async fn pay_after_faults(&mut self) {
        self.inspect_passed_keys().await;
        for _ in 0..4 {
            let plan = Plan {
                duration: Duration::ZERO,
                succeeds: true,
                stops_on_cancel: false,
                point: self.plan_point(),
            };
            let key = format!("key-{}", self.random_key());
            let request = self
                .manager
                .lock(&key)
                .ttl(Duration::from_millis(MAX_TTL))
                .wait(Duration::from_millis(MAX_WAIT));
            // The result of a body without a point of no return must not replace an earlier marker.
            let may_be_in_doubt = self.shared.scenario.has_marks() && plan.point.is_none();
            if let Err(error) = self.pay(&key, request, plan).await
                && !(may_be_in_doubt && matches!(error, LockError::InDoubt { .. }))
            {
                let violation = format!("{key} has no result after the last fault: {error}");
                self.shared.network().recorder.violations.push(violation);
            }
        }
    }

    async fn pay(&self, key: &str, request: LockRequest, plan: Plan) -> Result<(), LockError> {
        let client = self.client;
        let clock = self.clock;
        let shared = Arc::clone(&self.shared);
        let name = key.to_owned();
        let body = move |lease: Arc<Lease>| async move {
            let body = Body {
                client,
                began_at: clock.now(),
                has_lease: !lease.remaining().is_zero(),
                has_succeeded: false,
                may_be_in_doubt: false,
                rest_of_lease: 0..0,
            };
            let id = record(&shared, &name, |history| {
                history.bodies.push(body);
                history.bodies.len() - 1
            });
            if let Some(point) = plan.point
                && !point.pass(&shared, &name, id, &lease).await
            {
                return Err(());
            }
            sleep(plan.duration).await;
            let is_lost = plan.point.is_some() && lease.is_lost();
            count(&shared, Situation::LostAfterPoint, is_lost);
            let left = u64::try_from(lease.remaining().as_millis()).expect("a short lease");
            record(&shared, &name, |history| {
                history.bodies[id].has_succeeded = plan.succeeds;
                if plan.succeeds {
                    history.bodies[id].may_be_in_doubt =
                        plan.point.is_none() && !history.marks.stored.is_empty();
                    history.bodies[id].rest_of_lease = clock.now()..clock.now() + left;
                }
            });
            plan.succeeds.then_some(id).ok_or(())
        };
        let unconfirmed = self.manager.stats().results_unconfirmed;
        // The body only sees its fencing token with `fenced`.
        let request = request.fenced(plan.point.is_some()).remember(RESULT_TTL);
        let outcome = if plan.stops_on_cancel {
            Box::pin(request.stop_on_cancel().run(body)).await?
        } else {
            Box::pin(request.run(body)).await?
        };
        let Ok(result) = outcome else { return Ok(()) };
        let returned = Returned {
            body: result.value,
            client,
            at: clock.now(),
            is_fresh: result.is_fresh,
            may_be_unconfirmed: self.manager.stats().results_unconfirmed > unconfirmed,
        };
        self.count(Situation::FreshResult, returned.is_fresh);
        self.count(Situation::StoredResult, !returned.is_fresh);
        self.count(Situation::UnconfirmedResult, returned.may_be_unconfirmed);
        let successes = record(&self.shared, key, |history| {
            history.returned.push(returned);
            history
                .bodies
                .iter()
                .filter(|body| body.has_succeeded)
                .count()
        });
        self.count(Situation::OneOfSeveralResults, successes > 1);
        Ok(())
    }
}

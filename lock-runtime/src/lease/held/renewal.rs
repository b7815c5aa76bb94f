//! Renews a lease's locks, and applies the votes to the lease.
//!
//! A renewal without a majority after `node_timeout` counts as failed, so its retry never waits for a dead server. If its
//! votes arrive later, they still extend or end the lease.
//!
//! After `node_timeout`, a renewal is logged as failed, and retried unless the retry would only queue behind it. Its
//! late responses still extend or end the lease, and are counted again in the metrics.
//!
//! A vanished lock is not reported after a forced release, a restart that the restart guard covers, or with
//! `redis = optional`. After a handover, the last holder reports it. With `replicas=`, the report can be false, if the
//! old primary restarts empty before Sentinel announces the new one.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};

use super::Held;
use crate::error::{Listed, NodeVote};
use crate::lease::renewer::renewal_delay;
use crate::quorum::expiry::End;
use crate::quorum::rules::validity;
use crate::quorum::{RenewalRound, Renewed, max_in_flight};
use crate::telemetry::{CALL_LINES, Loss, RenewalOutcome, log, report};
use crate::util::opaque::Opaque;

/// How many of a lease's renewals can wait for late votes at the same time.
const MAX_LATE_RENEWALS: usize = 4;

/// A delayed renewal keeps at least this many times `node_timeout`, which is enough to replace a silent connection and
/// retry.
const RESERVE_TIMEOUTS: u32 = 8;

/// A renewal that has timed out, and whose votes are still arriving.
pub(in crate::lease) type LateRenewal = Opaque<Vec<RenewalRound>>;

impl Held {
    /// Renews all locks, and returns whether the outcome is conclusive: `true` if they were renewed or are lost, and
    /// `false` if the vote was undecided, for example because too few nodes responded in time. In that case, it also
    /// returns the rounds whose votes can still arrive. Returns `None` if the lock had ended, or was released meanwhile.
    ///
    /// Admission control may delay the requests until `send_by`.
    pub(in crate::lease) async fn renew(
        &self,
        send_by: Option<Instant>,
    ) -> Option<(bool, Option<LateRenewal>)> {
        let until = self.deadline()?;
        let renewals: Vec<_> = {
            let state = self.state();
            let grants = state.grants.iter();
            grants.map(|(_, grant)| grant.renewal()).collect()
        };
        let renewals = renewals.into_iter().map(|mut renewal| {
            renewal.is_optional = self.redis.is_optional();
            renewal.run(send_by, until, &self.tenure)
        });
        let limit = self.max_concurrent_renewals();
        // Prefer `join_all`, which polls a few futures directly. `buffer_unordered` wakes itself, which makes the renewer
        // yield after every second lease, so the connections would write only two renewals per system call.
        let rounds = if renewals.len() <= limit {
            join_all(renewals).await
        } else {
            let renewals = stream::iter(renewals).buffer_unordered(limit);
            renewals.collect().await
        };
        if self.tenure.expiry.end() == Some(End::Released) {
            return None;
        }
        let is_late = !rounds.iter().all(RenewalRound::is_decided);
        let is_conclusive = self.record_renewal(rounds.iter().map(RenewalRound::result).collect());
        let late = (is_late && !is_conclusive).then(|| self.keep_late(rounds));
        Some((is_conclusive, late.flatten()))
    }

    /// Returns until when the next renewal can wait for admission, which leaves it at least a third of the TTL. Returns
    /// `None` if it cannot wait.
    pub(in crate::lease) fn latest_renewal(&self) -> Option<Instant> {
        let ttl = self.ttl;
        let reserve = self
            .quorum
            .node_timeout
            .saturating_mul(RESERVE_TIMEOUTS)
            .max(ttl / 3);
        let spare = ttl.checked_sub(reserve)?.checked_sub(self.used_ttl())?;
        self.now().checked_add(spare)
    }

    /// How much of the TTL has passed since the last confirmed request.
    pub(in crate::lease) fn used_ttl(&self) -> Duration {
        let confirmed_at = self.state().confirmed_at;
        let since = confirmed_at.unwrap_or(self.acquired);
        self.quorum.context.since(since)
    }

    /// Whether another renewal would only queue behind an earlier one.
    pub(in crate::lease) fn has_pending_renewal(&self) -> bool {
        let late = self.state().late_renewals.clone();
        late.iter()
            .any(|rounds| rounds.iter().any(RenewalRound::blocks_retry))
    }

    /// Keeps the rounds of a renewal that has timed out, unless too many are waiting for their votes.
    fn keep_late(&self, rounds: Vec<RenewalRound>) -> Option<LateRenewal> {
        let rounds = Opaque::new(rounds);
        let late = &mut self.state().late_renewals;
        let kept = (late.len() < MAX_LATE_RENEWALS).then(|| rounds.clone());
        late.extend(kept.clone());
        kept
    }

    /// Applies the votes that have arrived after a timeout. Returns whether they have renewed the lock or shown its loss.
    pub(in crate::lease) fn record_late_votes(&self, rounds: &LateRenewal) -> bool {
        let is_other = |other: &LateRenewal| other.as_ptr() != rounds.as_ptr();
        self.state().late_renewals.retain(is_other);
        let results: Vec<_> = rounds.iter().map(RenewalRound::result).collect();
        let is_renewed = results.iter().all(|it| matches!(it, Renewed::Since(_)));
        // Any other result was already recorded at the timeout.
        let is_lost = results.contains(&Renewed::Taken) || results.contains(&Renewed::Paused);
        let counts = (is_renewed || is_lost) && !self.peek_remaining().is_zero();
        if counts {
            self.record_renewal(results);
        }
        counts
    }

    /// Returns when the renewer must next check this lock: after the `renewal` delay or at the deadline, whichever comes
    /// first. A lock that is not renewed is checked only at its deadline. Returns `None` if no time is left.
    pub(in crate::lease) fn next_check(&self, now: Instant, renewal: Duration) -> Option<Instant> {
        let left = self.tenure.expiry.remaining(now);
        let delay = if self.is_renewed {
            left.min(renewal)
        } else {
            left
        };
        now.checked_add(delay).filter(|_| !left.is_zero())
    }

    pub(in crate::lease) fn first_check(&self) -> Instant {
        let left = self.tenure.expiry.remaining(self.acquired);
        let delay = renewal_delay(self.ttl, self.ttl.saturating_sub(left));
        let renewal = self.next_check(self.acquired, delay);
        renewal.unwrap_or(self.acquired)
    }

    /// Returns how many of this lease's locks may be renewed concurrently. The limit leaves half of [`max_in_flight`]
    /// to other leases.
    pub(in crate::lease) fn max_concurrent_renewals(&self) -> usize {
        max_in_flight(self.quorum.node_timeout) / 2
    }

    /// Applies the outcomes of a renewal to the lease, and returns whether all of them were conclusive.
    fn record_renewal(&self, renewals: Vec<Renewed>) -> bool {
        let mut sent: Option<Instant> = None;
        let mut failed = Vec::new();
        let is_held = self.left().is_ok();
        for renewed in renewals {
            self.metrics.renewed(match &renewed {
                Renewed::Since(_) if is_held => RenewalOutcome::Renewed,
                Renewed::Unknown(_) if is_held => RenewalOutcome::Inconclusive,
                _ => RenewalOutcome::Lost,
            });
            match renewed {
                Renewed::Since(at) => sent = Some(sent.map_or(at, |sent| sent.min(at))),
                Renewed::Unknown(votes) => failed = votes,
                Renewed::Taken => self.lose(Loss::Taken),
                Renewed::Paused => self.lose(Loss::Paused),
            }
        }
        let is_conclusive = failed.is_empty();
        let confirmed_at = sent.filter(|_| is_conclusive);
        if let Some(until) = confirmed_at.and_then(|sent| validity::deadline(sent, self.ttl)) {
            self.tenure.expiry.renew(self.now(), until);
        }
        let had_failed = {
            let mut state = self.state();
            state.confirmed_at = state.confirmed_at.max(confirmed_at);
            let had_failed = !state.failed_renewal.is_empty();
            // Once the lease is lost, keep the votes of the earlier failure, because they explain the loss.
            if is_held || !had_failed {
                state.failed_renewal.clone_from(&failed);
            }
            had_failed
        };
        if is_held {
            self.log_renewal(&failed, had_failed);
        }
        is_conclusive
    }

    fn log_renewal(&self, failed: &[NodeVote], had_failed: bool) {
        let name = self.name;
        if !failed.is_empty() && !had_failed {
            if let Some(left_out) = CALL_LINES.may_log(name, "not renewed") {
                let votes = Listed(failed).to_string();
                report(move || {
                    let votes = votes.trim_start_matches(": ");
                    log!(warn, name, votes, left_out, "lock renewal failed, retrying");
                });
            }
        } else if failed.is_empty()
            && had_failed
            && let Some(left_out) = CALL_LINES.may_log(name, "renewed again")
        {
            report(move || log!(info, name, left_out, "lock renewed again"));
        }
    }

    /// Returns the nodes' votes on the last renewal if it was inconclusive, and otherwise an empty list.
    pub(in crate::lease) fn failed_renewal(&self) -> Vec<NodeVote> {
        self.state().failed_renewal.clone()
    }
}

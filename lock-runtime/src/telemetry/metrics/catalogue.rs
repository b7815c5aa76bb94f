//! The names and descriptions of all metrics. `docs/operations/telemetry.md` explains them.

use super::recorders::{self, Kind, Unit};

pub(super) const ACQUISITIONS: &str = "lock_acquisitions_total";
pub(super) const WAIT: &str = "lock_wait_seconds";
pub(super) const HOLD: &str = "lock_hold_seconds";
pub(super) const HOLD_RATIO: &str = "lock_hold_ratio";
pub(super) const RENEWALS: &str = "lock_renewals_total";
pub(super) const CANCELLATIONS: &str = "lock_cancellations_total";
pub(super) const RESULTS: &str = "lock_results_total";
pub(super) const TRANSACTIONS: &str = "lock_transactions_total";
pub(super) const WITHOUT_REDIS: &str = "lock_calls_without_redis_total";
pub(super) const LOSSES: &str = "lock_losses_total";
pub(super) const RELEASES_FAILED: &str = "lock_releases_failed_total";
pub(super) const WAITERS: &str = "lock_waiters";
pub(super) const HANDOVERS: &str = "lock_handovers_total";
pub(super) const LAST_SUCCESS: &str = "lock_job_last_success_timestamp_seconds";
pub(super) const OVERDUE: &str = "lock_job_overdue_timestamp_seconds";
pub(super) const PERIOD: &str = "lock_job_period_seconds";
pub(super) const LEADERS: &str = "lock_leaders";
pub(super) const LEADER_FAILURES: &str = "lock_leader_failures_total";
pub(super) const ATTEMPTS: &str = "lock_quorum_attempts_total";
pub(super) const ROUND_TRIP: &str = "lock_node_round_trip_seconds";
pub(super) const FAILURES: &str = "lock_node_failures_total";
pub(super) const UP: &str = "lock_node_up";
pub(super) const VOTES: &str = "lock_node_votes";
pub(super) const ID: &str = "lock_node_id";

pub(super) fn describe() {
    let counters = [
        (ACQUISITIONS, "Calls that asked for a lock, by outcome"),
        (RENEWALS, "Renewals of locks, by outcome"),
        (LOSSES, "Locks that were lost while in use, by reason"),
        (
            RELEASES_FAILED,
            "Releases that a majority of the nodes did not confirm",
        ),
        (
            CANCELLATIONS,
            "Running functions whose caller was dropped, by outcome",
        ),
        (
            RESULTS,
            "Calls with remember, by what happened to their result",
        ),
        (TRANSACTIONS, "Calls with a transaction, by outcome"),
        (
            WITHOUT_REDIS,
            "Calls that continued without a lock in Redis",
        ),
        (LEADER_FAILURES, "Failed tasks of a leader with restart"),
        (HANDOVERS, "Locks handed over within the process"),
        (
            ATTEMPTS,
            "Attempts to get a lock from the nodes, by outcome",
        ),
        (FAILURES, "Requests to a node that failed, by kind"),
    ];
    let gauges = [
        (WAITERS, Unit::Count, "Calls that are waiting for a lock"),
        (LEADERS, Unit::Count, "Tasks that run as the leader"),
        (
            UP,
            Unit::Count,
            "Whether the node is connected and responding",
        ),
        (VOTES, Unit::Count, "Whether the vote of the node counts"),
        (
            ID,
            Unit::Count,
            "A hash of the node's server process, database and prefix",
        ),
        (
            LAST_SUCCESS,
            Unit::Seconds,
            "When a job last succeeded, in any process",
        ),
        (
            OVERDUE,
            Unit::Seconds,
            "When a job with cron or every is overdue, unless it succeeds",
        ),
        (PERIOD, Unit::Seconds, "The period of a job with every"),
    ];
    let histograms = [
        (WAIT, Unit::Seconds, "Time spent waiting for a lock"),
        (
            HOLD,
            Unit::Seconds,
            "Time from acquiring a lock until its release or loss",
        ),
        (
            HOLD_RATIO,
            Unit::Count,
            "Hold time as a fraction of the TTL",
        ),
        (
            ROUND_TRIP,
            Unit::Seconds,
            "Round-trip time of requests to a node",
        ),
    ];
    for (name, description) in counters {
        recorders::describe(name, Kind::Counter, description);
    }
    for (name, unit, description) in gauges {
        recorders::describe(name, Kind::Gauge(unit), description);
    }
    for (name, unit, description) in histograms {
        recorders::describe(name, Kind::Histogram(unit), description);
    }
}

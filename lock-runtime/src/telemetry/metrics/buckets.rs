//! Histogram bucket boundaries, as expected by the dashboard and alerts in `deploy`.
//!
//! Pass [`ALL`] to your exporter. `docs/operations/telemetry.md` has the code for Prometheus.

use super::catalogue;

/// Each histogram's name and the upper bounds of its buckets.
pub const ALL: &[(&str, &[f64])] = &[
    (catalogue::WAIT, WAIT_SECONDS),
    (catalogue::HOLD, HOLD_SECONDS),
    (catalogue::HOLD_RATIO, HOLD_RATIO),
    (catalogue::ROUND_TRIP, NODE_ROUND_TRIP_SECONDS),
];

/// Buckets for `lock_wait_seconds`.
pub const WAIT_SECONDS: &[f64] = &[
    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0,
];

/// Buckets for `lock_hold_seconds`.
pub const HOLD_SECONDS: &[f64] = &[
    0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0, 3600.0,
];

/// Buckets for `lock_hold_ratio`.
pub const HOLD_RATIO: &[f64] = &[
    0.05, 0.1, 0.2, 0.33, 0.5, 0.66, 0.8, 0.9, 1.0, 2.0, 5.0, 10.0, 100.0,
];

/// Buckets for `lock_node_round_trip_seconds`.
pub const NODE_ROUND_TRIP_SECONDS: &[f64] = &[
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25,
];

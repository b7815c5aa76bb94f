//! Metrics, spans and events match `docs/operations/telemetry.md`, and contain no keys above the level `DEBUG`.

mod both_versions;
mod call_metrics;
mod docs_tables;
mod endings;
mod metrics_recorder;
mod node_id;
mod node_metrics;
mod payments;
mod reentrancy;
mod scenario;
mod spans;
mod trace_recorder;

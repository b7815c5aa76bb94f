//! The `--json` output format. Fields may be added, but any other change requires a new [`VERSION`].

use std::fmt::Write;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lock_runtime::__private::json_names;
use lock_runtime::LockOwner;
use lock_runtime::admin::{Inspection, Listing, LockStatus, ReceiptKind, Report, Run};
use serde_json::{Value, json};

const VERSION: u32 = 1;

/// Serializes `value` with all control characters escaped. JSON allows some unescaped that a terminal would interpret.
pub(super) fn text(value: &Value) -> String {
    let mut text = String::new();
    for character in value.to_string().chars() {
        if character.is_control() {
            let _ = write!(text, "\\u{:04x}", u32::from(character));
        } else {
            text.push(character);
        }
    }
    text
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Serializes a listing one lock at a time, because a `Value` takes many times more memory than its JSON text.
pub(super) fn listing(listing: &Listing, prefix: &str) -> String {
    let locks = listing
        .locks
        .iter()
        .map(|lock| text(&summary(lock, prefix)));
    let failed = listing.failed_nodes.iter().map(|failed| &*failed.node);
    format!(
        "{{\"version\":{VERSION},\"truncated\":{},\"failed_nodes\":{},\"locks\":[{}]}}\n",
        listing.is_truncated,
        text(&failed.collect()),
        locks.collect::<Vec<_>>().join(","),
    )
}

fn holder(status: &LockStatus) -> (Option<&LockOwner>, Option<Duration>) {
    match status {
        LockStatus::Held {
            owner, remaining, ..
        }
        | LockStatus::Forced {
            owner, remaining, ..
        } => (Some(owner), *remaining),
        LockStatus::Paused { remaining, .. } => (None, *remaining),
        _ => (None, None),
    }
}

fn unix_millis(time: SystemTime) -> Option<u64> {
    time.duration_since(UNIX_EPOCH).ok().map(millis)
}

fn run(run: &Run) -> Value {
    json!({
        "due_ms": run.due.and_then(unix_millis),
        "tick": run.tick,
        "started_ms": unix_millis(run.started),
        "age_ms": millis(run.age),
        "duration_ms": run.duration.map(millis),
        "holder": run.owner.label(),
        "outcome": run.outcome.name(),
    })
}

fn summary(lock: &Inspection, prefix: &str) -> Value {
    let status = lock.status();
    let (owner, remaining) = holder(&status);
    let announced = lock.announcement.as_ref();
    let permits = lock.permits.iter().map(|permit| {
        let (owner, remaining) = holder(&permit.status);
        json!({
            "permit": permit.index,
            "state": permit.status.name(),
            "holder": owner.and_then(LockOwner::label),
            "expires_in_ms": remaining.map(millis),
        })
    });
    json!({
        "key": lock.key.as_str(),
        "redis_key": format!("{prefix}{}", lock.key.as_str()),
        "state": status.name(),
        "holder": owner.and_then(LockOwner::label),
        "expires_in_ms": remaining.map(millis),
        "permits": lock.permits_error.is_none().then(|| permits.collect::<Value>()),
        "unreadable": lock.nodes.iter().any(|node| node.is_unreadable),
        "job": lock.is_job,
        "scheduled": lock.is_scheduled,
        "overdue": lock.is_overdue,
        "leader": lock.is_leader(),
        "name": announced.map(|it| &it.name),
        "schedule": announced.and_then(|it| it.schedule.as_ref()),
        "absent_since_ms": announced.and_then(|it| unix_millis(it.absent_since?)),
        "last_run": lock.last_run.as_ref().map(|run| json!({
            "age_ms": millis(run.age),
            "holder": run.owner.label(),
            "tick": run.tick,
            "due_in_ms": run.due_in.map(millis),
            "next_due_ms": run.next_due.and_then(unix_millis),
            "next_due_passed": run.next_due.map(|due| due <= SystemTime::now()),
        })),
        "runs": lock.runs.iter().map(run).collect::<Value>(),
        "delay_ms": lock.delay.map(millis),
        "paused_nodes": lock.paused_nodes(),
        "run_requested_ms": lock.run_requested.map(millis),
        "receipt": lock.receipt.map(ReceiptKind::name),
        "result": lock.result.as_ref().map(|result| json!({
            "bytes": result.bytes,
            "expires_in_ms": millis(result.remaining),
        })),
        "doubt": lock.doubt.as_ref().map(|doubt| json!({
            "age_ms": millis(doubt.age),
            "expires_in_ms": millis(doubt.remaining),
            "nodes": doubt.nodes,
        })),
    })
}

pub(super) fn lock(lock: &Inspection, prefix: &str) -> Value {
    let nodes = lock.nodes.iter().map(|node| {
        let holder = node.holder.as_ref();
        json!({
            "node": &*node.node,
            "owner": holder.map(|holder| holder.owner.to_string()),
            "expires_in_ms": holder.and_then(|holder| holder.remaining).map(millis),
            "fence": node.fence,
            "votes_in_ms": node.abstains.map(millis),
            "error": node.error.as_deref(),
        })
    });
    let mut value = summary(lock, prefix);
    value["version"] = VERSION.into();
    value["nodes"] = nodes.collect();
    value
}

pub(super) fn report(report: &Report) -> Value {
    let servers = report.servers.iter().map(|server| {
        json!({
            "node": &*server.node,
            "server": &*server.server,
            "state": json_names::server_state(&server.state),
            "cause": server.cause.map(json_names::down_cause),
            "round_trip_ms": server.round_trip.map(|time| time.as_secs_f64() * 1e3),
            "version": server.version.as_deref(),
            "replicas": server.replicas,
        })
    });
    let findings = report.findings.iter().map(|finding| {
        json!({
            "severity": finding.severity.to_string(),
            "kind": json_names::finding_kind(finding.kind),
            "nodes": finding.nodes.iter().map(|node| &**node).collect::<Value>(),
            "summary": finding.summary,
            "impact": finding.impact,
            "fix": finding.fix,
        })
    });
    json!({
        "version": VERSION,
        "safe": report.is_safe(),
        "servers": servers.collect::<Value>(),
        "findings": findings.collect::<Value>(),
    })
}

//! Generates `docs/design/faults.md` from the table of faults.
//!
//! `FAULTS=overwrite` writes the page anew. Without it, the test only checks that the page agrees with the table.

use crate::quorum::fault_matrix::fault::{
    Fault, MAX_TTL, NODE_TIMEOUT, Outcome, Phase, TOLERANCE, TTL, WAIT,
};
use crate::quorum::fault_matrix::faults::FAULTS;
use std::fmt::Write;
use std::path::Path;

fn page() -> String {
    let [node_timeout, ttl, max_ttl, wait, tolerance] =
        [NODE_TIMEOUT, TTL, MAX_TTL, WAIT, TOLERANCE].map(|time| format!("{time:?}"));
    let mut page = format!(
        "\
# What happens if a server fails

`scripts/faults` generates this page from [the fault matrix](../../tests/extended/quorum/fault_matrix/faults.rs), which injects each failure in each phase of a call, with one, three and five servers.

**If fewer than half of the servers fail, everything keeps working**. Acquiring a free lock takes at most one `node_timeout` longer.

**If half or more of the servers fail**, or the only one does, the table shows the result:

- `NoQuorum` and `Busy` are returned within `wait` plus twice `node_timeout`. Some cases [take longer](../reference/timeouts.md). `NoQuorum` includes [each server's reason](../reference/errors.md#per-server-errors).
- If a connection is reset, as an idle one often is on serverless platforms, the call reconnects, releases its owner token, and tries once more with a new token. The reconnect has to finish within `node_timeout`.
- A call also tries once more if its process was paused during the request, for longer than `ttl` or twice `node_timeout`. If its connection was also reset during the pause, it may return `NoQuorum` instead.
- `Unreachable` and `NotOwner` are errors of `lease.release()`. A guarded function logs them and still returns its result.
- No call hangs, and no lock is left behind. The process recovers without a restart, as the last column shows.

If a running server **deletes** a lock, the next renewal restores it. Until then, [two functions may run](../guide/guarantees.md#conditions-for-mutual-exclusion).
*Reported* means that the holder [logs an error and counts a loss](../reference/redis.md#when-a-lock-vanishes-from-redis).

*Connecting* means that the failure began before the process started. *Waiting* means that another caller holds the lock, and then releases it.

The tests use `node_timeout` {node_timeout}, `ttl` {ttl} or {max_ttl}, `max_ttl` {max_ttl} and `wait` {wait}. Because they run on busy machines, they allow an extra {tolerance} for each time limit.

| faults | connecting | acquiring | holding | waiting | releasing | recovery |
|---|---|---|---|---|---|---|
"
    );
    for (effects, faults) in rows() {
        // Writing to a String cannot fail.
        let _ = writeln!(page, "| • {} | {effects} |", faults.join("<br>• "));
    }
    page
}

/// Faults with the same effects share a row.
fn rows() -> Vec<(String, Vec<&'static str>)> {
    let mut rows: Vec<(String, Vec<_>)> = Vec::new();
    for (_, fault) in FAULTS {
        let outcomes = Phase::ALL.map(|phase| outcome(fault, phase));
        let effects = format!("{} | {}", outcomes.join(" | "), fault.recovery.text());
        match rows.iter_mut().find(|(known, _)| *known == effects) {
            Some((_, faults)) => faults.push(fault.description),
            None => rows.push((effects, vec![fault.description])),
        }
    }
    rows
}

fn outcome(fault: &Fault, phase: Phase) -> String {
    let (majority, single_node) = (fault.majority.of(phase), fault.single_node.of(phase));
    let describe = |outcome: Outcome, nodes| {
        let report = if fault.is_reported(phase, nodes) {
            ", reported"
        } else {
            ""
        };
        format!("{}{report}", outcome.text())
    };
    let mut text = describe(majority, 3);
    let on_single_node = describe(single_node, 1);
    if on_single_node != text {
        text = format!("{text}; a single node: {on_single_node}");
    }
    match fault.redis_6.map(|outcomes| outcomes.of(phase)) {
        Some(redis_6) if redis_6 != majority => format!("{text}; Redis 6.2: {}", redis_6.text()),
        _ => text,
    }
}

#[test]
fn the_page_agrees_with_the_table() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/design/faults.md");
    if std::env::var_os("FAULTS").is_some_and(|value| value == "overwrite") {
        std::fs::write(&file, page()).expect("writing docs/design/faults.md failed");
    }
    let found = std::fs::read_to_string(&file).unwrap_or_default();
    assert_eq!(
        found,
        page(),
        "docs/design/faults.md is stale: run scripts/faults"
    );
}

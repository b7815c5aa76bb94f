//! `check` reports wrong settings for the memory and the disk.

use super::*;
use lock_runtime::admin::Finding;

#[tokio::test]
async fn wrong_memory_settings_are_reported() {
    let (fleet, locks) = deployment_with(recommended()).await;
    let server = &fleet.servers()[0];
    let nodes = [server.name()];

    server.set_config("maxmemory-policy", "volatile-lru");
    let kind = (Severity::Problem, FindingKind::Eviction);
    let found = only(&check(&locks).await, &nodes, kind);
    assert!(found.contains("volatile-lru"), "{found}");

    server.set_config("maxmemory", "0");
    let report = check(&locks).await;
    let [eviction, no_limit] = &*report.findings else {
        panic!("{report}")
    };
    assert_eq!(eviction.kind, FindingKind::Eviction, "{report}");
    assert_eq!(eviction.severity, Severity::Warning);
    assert_eq!(no_limit.kind, FindingKind::NoMemoryLimit, "{report}");

    server.set_config("maxmemory-policy", "noeviction");
    let memory: redis::InfoDict = server.command(&["INFO", "memory"]);
    let used: u64 = memory.get("used_memory").expect("the value is a number");
    server.set_config("maxmemory", &(used + used / 20).to_string());
    let kind = (Severity::Warning, FindingKind::MemoryNearlyFull);
    only(&check(&locks).await, &nodes, kind);

    server.set_config("maxmemory", "1");
    let report = check(&locks).await;
    let refuses = |finding: &Finding| {
        finding.kind == FindingKind::RefusesWrites && finding.summary.contains("OOM")
    };
    assert!(report.findings.iter().any(refuses), "{report}");
    assert_eq!(report.servers[0].state, ServerState::RefusesWrites);
    assert!(report.is_safe(), "two others vote");
}

#[tokio::test]
async fn keys_that_were_already_evicted_are_reported() {
    let (fleet, locks) =
        deployment_with(recommended().argument("--maxmemory-policy", "allkeys-lru")).await;
    let server = &fleet.servers()[0];
    for number in 0..50 {
        server.command::<()>(&["SET", &format!("k{number}"), "x", "PX", "60000"]);
    }
    let memory: redis::InfoDict = server.command(&["INFO", "memory"]);
    let used: u64 = memory.get("used_memory").expect("the value is a number");
    server.set_config("maxmemory", &(used / 2).to_string());
    let dropped = |report: &Report| {
        let mut findings = report.findings.iter();
        findings.any(|finding| {
            finding.kind == FindingKind::Eviction && finding.summary.contains("keys deleted so far")
        })
    };
    eventually_async(DEADLINE, "the report counts evicted keys", || async {
        let report = check(&locks).await;
        if dropped(&report) {
            Ok(())
        } else {
            Err(report)
        }
    })
    .await;
}

#[tokio::test]
async fn weak_persistence_is_reported() {
    let snapshots = RedisServer::options()
        .also_permitted(READ_SETTINGS)
        .argument("--maxmemory", "100mb");
    let (fleet, locks) = deployment_with(snapshots).await;
    let server = &fleet.servers()[0];
    let nodes = [server.name()];
    let mut summaries = Vec::new();
    for save in ["", "3600 1"] {
        server.set_config("save", save);
        let kind = (Severity::Warning, FindingKind::NoAppendOnlyFile);
        summaries.push(only(&check(&locks).await, &nodes, kind));
    }
    assert_ne!(summaries[0], summaries[1], "only one of them has snapshots");
    server.set_config("appendonly", "yes");
    server.set_config("appendfsync", "no");
    let kind = (Severity::Warning, FindingKind::Fsync);
    let found = only(&check(&locks).await, &nodes, kind);
    assert!(found.contains("appendfsync is no"), "{found}");
}

/// With three nodes, this is only a warning.
#[tokio::test]
async fn a_single_node_without_persistence_is_a_problem() {
    let server = RedisServer::options().also_permitted(READ_SETTINGS).start();
    let locks = LockManager::builder()
        .prefix("")
        .node(server.url())
        .node_timeout(TTL)
        .build()
        .unwrap();
    let report = check(&locks).await;
    assert!(!report.is_safe(), "{report}");
    let kinds: Vec<_> = report.findings.iter().map(|finding| finding.kind).collect();
    assert_eq!(kinds[0], FindingKind::NoAppendOnlyFile, "{report}");
    assert_eq!(kinds.last(), Some(&FindingKind::OneNode), "{report}");

    server.set_config("appendonly", "yes");
    server.set_config("appendfsync", "always");
    let report = check(&locks).await;
    assert!(report.is_safe(), "{report}");
}

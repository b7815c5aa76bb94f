//! Servers that hide a restart, or their settings.

use super::{TTL, assert_refused, logged, manager, try_cycle};
use lock_runtime::admin::{FindingKind, Report, ServerState, Severity};
use lock_tests::servers::gateway::Gateway;
use lock_tests::{DEADLINE, Disk, Fleet, RedisServer, eventually_async, logs};

fn two_others() -> Fleet {
    Fleet::of(vec![
        RedisServer::options().also_permitted("+config|get");
        2
    ])
}

fn severity(report: &Report, kind: FindingKind) -> Option<Severity> {
    report
        .findings
        .iter()
        .find(|finding| finding.kind == kind)
        .map(|finding| finding.severity)
}

#[tokio::test]
async fn in_a_quorum_each_missing_field_is_refused_and_a_problem() {
    logs::capture();
    let (server, others) = (RedisServer::start(), two_others());
    for field in [&["run_id"], &["uptime_in_seconds"], &["master_replid2"]] {
        let gateway = Gateway::hiding(&server, field);
        let alone = manager(gateway.url()).check().await;
        assert_eq!(severity(&alone, FindingKind::RestartsNotDetected), None);
        let builder = lock_tests::patient_builder()
            .node(gateway.url())
            .nodes(&others.lock_nodes());
        let _refusing = builder.clone().build().unwrap();
        logged(&format!(
            "{}\" reason=\"its INFO",
            gateway.url().replace("redis://", "")
        ))
        .await;
        let locks = builder.accept("restarts").build().unwrap();
        let report = locks.check().await;
        assert_eq!(
            severity(&report, FindingKind::RestartsNotDetected),
            Some(Severity::Problem),
            "{report}"
        );
        assert!(report.to_string().contains(field[0]), "{report}");
    }
}

#[tokio::test]
async fn a_missing_field_is_not_zero() {
    let server = RedisServer::options()
        .argument("--maxmemory-policy", "volatile-lru")
        .start();
    let gateway = Gateway::hiding(&server, &["maxmemory", "aof_enabled", "connected_slaves"]);
    let builder = lock_tests::patient_builder().node(gateway.url() + "?replicas=1");
    let report = builder.accept("eviction").build().unwrap().check().await;
    for (kind, expected) in [
        (FindingKind::Eviction, Some(Severity::Problem)),
        (FindingKind::NotChecked, Some(Severity::Warning)),
        (FindingKind::NoMemoryLimit, None),
        (FindingKind::NoAppendOnlyFile, None),
        (FindingKind::TooFewReplicas, None),
    ] {
        assert_eq!(severity(&report, kind), expected, "{kind:?}: {report}");
    }
}

#[tokio::test]
async fn a_restart_behind_a_proxy_takes_the_vote_away() {
    let (server, others) = (RedisServer::start(), two_others());
    let gateway = Gateway::start(&server, |_, forward| forward());
    let nodes = format!("{},{}", gateway.url(), others.lock_nodes());
    let rival = manager(&nodes);
    try_cycle(&rival, "first").await.unwrap();
    // The holder has its lock on two servers, and one of them loses it.
    for server in [&server, &others.servers()[0]] {
        server.command::<()>(&["SET", "k", "holder", "PX", "60000"]);
    }
    server.restart(Disk::Lose).await;
    eventually_async(DEADLINE, "the restart is noticed", || async {
        tokio::time::sleep(DEADLINE / 50).await;
        matches!(
            rival.check().await.servers[0].state,
            ServerState::Abstains(_)
        )
    })
    .await;
    rival.lock("k").ttl(TTL).acquire().await.expect_err("held");
}

#[tokio::test]
async fn an_error_of_a_proxy_is_not_taken_for_a_server_without_info() {
    let server = RedisServer::start();
    let gateway = Gateway::start(&server, |words, forward| match &*words[0] {
        "INFO" => "-ERR no backend\r\n".to_owned(),
        _ => forward(),
    });
    assert_refused(&manager(gateway.url()), "no backend").await;
}

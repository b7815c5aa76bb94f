//! `check` finds nothing in a correct deployment, and reports each mistake. The servers are real.

use lock_runtime::admin::{DownCause, FindingKind, Report, ServerState, Severity};
use lock_runtime::{LockManager, LockManagerBuilder, NodeSpec};
use lock_tests::server::Options;
use lock_tests::{
    DEADLINE, Disk, Fleet, Mode, Proxy, RedisServer, SentinelDeployment, cycle, dropped_after,
    eventually_async, ready,
};
use std::assert_matches;
use std::time::{Duration, Instant};

mod down;
mod replicas;
mod settings;

const TTL: Duration = Duration::from_secs(1);

/// This permission lets `check` read the settings of a server. Locks do not need it.
const READ_SETTINGS: &str = "+config|get";

/// A server with the recommended settings.
fn recommended() -> Options {
    RedisServer::options()
        .also_permitted(READ_SETTINGS)
        .append_only("everysec")
        .argument("--maxmemory", "100mb")
}

/// Three servers of a deployment that is already in use. The first one has these options.
async fn deployment_with(first: Options) -> (Fleet, LockManager) {
    let fleet = Fleet::of([first, recommended(), recommended()]);
    fleet.bootstrap().await;
    let locks = fleet.builder().accept("eviction").build().unwrap();
    (fleet, locks)
}

async fn check(locks: &LockManager) -> Report {
    let report = locks.check().await;
    assert_eq!(
        report.is_safe(),
        !report
            .findings
            .iter()
            .any(|finding| finding.severity == Severity::Problem)
    );
    report
}

/// The summary of the only finding of the report. It has to be about these nodes.
#[track_caller]
fn only(report: &Report, nodes: &[String], (severity, kind): (Severity, FindingKind)) -> String {
    let [finding] = &*report.findings else {
        panic!("not one finding:\n{report}")
    };
    assert_eq!(
        (finding.severity, finding.kind),
        (severity, kind),
        "{report}"
    );
    assert!(
        finding.nodes.iter().map(|node| &**node).eq(nodes),
        "{report}"
    );
    finding.summary.clone()
}

#[tokio::test]
async fn a_correct_deployment_has_no_findings() {
    let (fleet, locks) = deployment_with(recommended()).await;
    let changes = |server: &RedisServer| {
        let info: redis::InfoDict = server.command(&["INFO", "persistence"]);
        info.get::<u64>("rdb_changes_since_last_save")
            .expect("the value is a number")
    };
    let changes = || -> Vec<_> { fleet.servers().iter().map(changes).collect() };
    let report = check(&locks).await;
    assert_eq!(report.findings, [], "{report}");
    assert!(report.is_safe());
    let text = report.to_string();
    for (server, found) in fleet.servers().iter().zip(report.servers) {
        assert_eq!(
            (&*found.node, &*found.server),
            (&*server.name(), &*server.name())
        );
        assert_eq!(found.state, ServerState::Votes);
        assert!(found.round_trip > Some(Duration::ZERO));
        assert_eq!(found.replicas, Some(0));
        let info: redis::InfoDict = server.command(&["INFO", "server"]);
        // Valkey reports two versions: its own, and the version of Redis that it is compatible with.
        let version = |of: &str| {
            let version: Option<String> = info.get(&format!("{of}_version"));
            version.map(|version| format!("{of} {version}"))
        };
        let version = version("valkey").or_else(|| version("redis"));
        assert_eq!(found.version.as_deref(), version.as_deref());
        assert!(text.contains(&server.name()), "{text}");
    }
    assert!(
        text.contains("3 of 3 nodes vote (required: 2). 0 problems, 0 warnings, 0 notes."),
        "{text}"
    );

    // A new connection may store a marker on each server, once.
    eventually_async(DEADLINE, "a check writes nothing", || async {
        let before = changes();
        check(&locks).await;
        before == changes()
    })
    .await;
    fleet.assert_no_keys("*").await;
    fleet.assert_no_waiters().await;
}

#[tokio::test]
async fn a_replica_is_reported() {
    let fleet = Fleet::of([recommended(), recommended(), recommended()]);
    fleet.bootstrap().await;
    let servers = fleet.servers();
    let port = servers[0].port().to_string();
    servers[1].command::<()>(&["REPLICAOF", "127.0.0.1", &port]);
    let locks = fleet.manager();
    eventually_async(DEADLINE, "the primary knows its replica", || async {
        let report = check(&locks).await;
        let known = report.servers[0].replicas == Some(1);
        if known { Ok(()) } else { Err(report) }
    })
    .await;
    let report = check(&locks).await;
    let kind = (Severity::Problem, FindingKind::Down(DownCause::IsReplica));
    let found = only(&report, &[servers[1].name()], kind);
    assert!(found.contains(&servers[0].name()), "{found}");
    assert_eq!(report.servers[1].state, ServerState::Refused);
}

#[tokio::test]
async fn a_second_address_of_a_server_is_reported() {
    let fleet = Fleet::of([recommended(), recommended(), recommended()]);
    fleet.bootstrap().await;
    let servers = fleet.servers();
    let proxy = Proxy::start(&servers[0]);
    proxy.set(Mode::Refuse);
    let urls = [servers[0].url(), proxy.url(), servers[2].url()];
    let builder = LockManager::builder().prefix("").node_timeout(TTL);
    let locks = urls
        .into_iter()
        .fold(builder, LockManagerBuilder::node)
        .build()
        .unwrap();
    ready(&locks).await;
    proxy.set(Mode::Pass);
    eventually_async(DEADLINE, "the second address is refused", || async {
        let report = check(&locks).await;
        let refused = report.servers[1].state == ServerState::Refused;
        if refused { Ok(()) } else { Err(report) }
    })
    .await;
    let kind = (Severity::Problem, FindingKind::Down(DownCause::SameServer));
    let found = only(&check(&locks).await, &[proxy.name()], kind);
    assert!(found.contains(&servers[0].name()), "{found}");
}

/// With a single node, one failover can lose a lock.
#[tokio::test]
async fn replicas_that_do_not_confirm_locks_or_are_missing_are_reported() {
    let [primary, replica] = [
        recommended().append_only("always").start(),
        RedisServer::start(),
    ];
    let port = primary.port().to_string();
    replica.command::<()>(&["REPLICAOF", "127.0.0.1", &port]);
    let with = |replicas| {
        let node = NodeSpec::from(primary.url()).replicas(replicas);
        let builder = LockManager::builder().prefix("").node(node);
        builder.node_timeout(TTL).build().unwrap()
    };
    let locks = with(0);
    eventually_async(DEADLINE, "the primary knows its replica", || async {
        check(&locks).await.servers[0].replicas == Some(1)
    })
    .await;
    let worst = |report: &Report| {
        let worst = &report.findings[0];
        (worst.severity, worst.kind)
    };
    let report = check(&locks).await;
    let not_asked = (Severity::Warning, FindingKind::ReplicasNotAsked);
    assert_eq!(worst(&report), not_asked, "{report}");
    let report = check(&with(1)).await;
    let no_spare = (Severity::Note, FindingKind::NoSpareReplica);
    assert_eq!(worst(&report), no_spare, "{report}");
    assert_eq!(report.servers[0].state, ServerState::Votes);
    let report = check(&with(2)).await;
    assert_eq!(report.servers[0].state, ServerState::LacksReplicas);
    let few = |finding: &lock_runtime::admin::Finding| finding.kind == FindingKind::TooFewReplicas;
    assert!(
        !report.is_safe() && report.findings.iter().any(few),
        "{report}"
    );
}

/// Three servers, and a manager that has taken a lock on them.
async fn deployment_in_use() -> (Fleet, LockManager) {
    let (fleet, _) = deployment_with(recommended()).await;
    let locks = fleet.builder().node_timeout(Duration::from_millis(500));
    let locks = locks.build().unwrap();
    cycle(&locks, "k", TTL).await;
    (fleet, locks)
}

#[tokio::test]
async fn a_stopped_node_is_reported_until_it_is_back() {
    let (fleet, locks) = deployment_in_use().await;
    let first = &fleet.servers()[0];
    first.kill();
    eventually_async(DEADLINE, "the node is reported as down", || async {
        let report = check(&locks).await;
        let server = &report.servers[0];
        let is_reported = server.cause == Some(DownCause::NotListening);
        if is_reported && server.state == ServerState::Down {
            let kind = FindingKind::Down(DownCause::NotListening);
            let found = only(&report, &[first.name()], (Severity::Warning, kind));
            assert!(found.contains("refused"), "{found}");
            return Ok(());
        }
        Err(report)
    })
    .await;

    first.restart(Disk::Keep).await;
    eventually_async(DEADLINE, "the node answers again", || async {
        let report = check(&locks).await;
        let young = &report.servers[0].state;
        if matches!(young, ServerState::Votes | ServerState::Abstains(_)) {
            Ok(())
        } else {
            Err(report)
        }
    })
    .await;
}

/// A silent node delays the check only a little, and locks still work.
#[tokio::test]
async fn a_silent_node_is_reported() {
    let (fleet, locks) = deployment_in_use().await;
    let first = &fleet.servers()[0];
    first.pause();
    let asked = Instant::now();
    let checking = check(&locks);
    let locking = cycle(&locks, "k", TTL);
    let (report, ()) = tokio::join!(checking, locking);
    // The check gives up after five seconds. The limit is higher, because the machine may be busy.
    let taken = asked.elapsed();
    assert!(taken < Duration::from_secs(10), "{taken:?}");
    let kind = FindingKind::Down(DownCause::Silent);
    only(&report, &[first.name()], (Severity::Warning, kind));
}

#[tokio::test]
async fn a_missing_quorum_is_reported() {
    let (fleet, locks) = deployment_in_use().await;
    let first = &fleet.servers()[0];
    first.pause();
    fleet.servers()[1].kill();
    eventually_async(DEADLINE, "the missing quorum is reported", || async {
        let report = check(&locks).await;
        let no_quorum = report.findings.iter().any(|finding| {
            finding.kind == FindingKind::NoQuorum
                && finding.summary.contains("votes: 1, required: 2")
        });
        if no_quorum && !report.is_safe() {
            Ok(())
        } else {
            Err(report)
        }
    })
    .await;
}

#[tokio::test]
async fn new_and_restarted_nodes_are_reported() {
    let fleet = Fleet::of([recommended(), recommended(), recommended()]);
    let locks = fleet.manager();
    let report = check(&locks).await;
    only(&report, &[], (Severity::Note, FindingKind::NewDeployment));
    assert_matches!(
        report.servers[0].state,
        ServerState::Abstains(_),
        "{report}"
    );

    cycle(&locks, "k", TTL).await;
    fleet.servers()[0].restart(Disk::Lose).await;
    let young = eventually_async(DEADLINE, "the node is connected again", || async {
        let report = check(&locks).await;
        let young = matches!(report.servers[0].state, ServerState::Abstains(_));
        if young { Ok(report) } else { Err(report) }
    });
    let report = young.await;
    let kind = (Severity::Warning, FindingKind::RecentlyRestarted);
    only(&report, &[fleet.servers()[0].name()], kind);
    let ServerState::Abstains(remaining) = report.servers[0].state else {
        panic!("{report}")
    };
    let limit = Duration::from_secs(1)..=Duration::from_secs(61);
    assert!(limit.contains(&remaining), "{remaining:?}");
}

#[tokio::test]
async fn an_even_number_of_nodes_and_a_tight_timeout_are_reported() {
    let fleet = Fleet::of([recommended(), recommended()]).behind_proxies();
    fleet.bootstrap().await;
    let locks = fleet
        .builder()
        .node_timeout(Duration::from_millis(400))
        .build()
        .unwrap();
    let report = check(&locks).await;
    only(&report, &[], (Severity::Warning, FindingKind::EvenNodes));

    let way = Duration::from_millis(60);
    fleet.proxies()[0].set(Mode::Delay {
        requests: way,
        answers: way,
    });
    let report = check(&locks).await;
    assert!(report.servers[0].round_trip >= Some(2 * way), "{report}");
    let mut findings = report.findings.iter();
    let found = findings.find(|finding| finding.kind == FindingKind::TightTimeout);
    let found = found.unwrap_or_else(|| panic!("{report}"));
    let slow = fleet.proxies()[0].name();
    assert!(found.nodes.iter().any(|node| **node == slow), "{report}");
}

/// Such a server would redirect the requests for most keys.
#[tokio::test]
async fn a_cluster_member_that_is_listed_as_a_single_server_is_reported() {
    let server = recommended().in_cluster().start();
    let locks = LockManager::builder()
        .prefix("")
        .node(server.url())
        .node_timeout(TTL)
        .build()
        .unwrap();
    let report = check(&locks).await;
    let mut kinds = report.findings.iter().map(|finding| finding.kind);
    assert!(
        kinds.any(|kind| kind == FindingKind::Down(DownCause::InCluster)),
        "{report}"
    );
    assert!(!report.is_safe());
}

/// `0.0.0.0` stands in for a remote host: it is not a loopback address, but it reaches this machine.
#[tokio::test]
async fn a_remote_primary_without_tls_is_reported_behind_local_sentinels() {
    let watched = SentinelDeployment::options().also_permitted(READ_SETTINGS);
    let watched = watched.replicas(0).start().await;
    let group = watched.group();
    let port = group.servers()[0].port().to_string();
    for (name, host, is_remote) in [("near", "127.0.0.1", false), ("far", "0.0.0.0", true)] {
        for sentinel in watched.sentinels() {
            sentinel.command::<()>(&["SENTINEL", "MONITOR", name, host, &port, "2"]);
        }
        let url = watched.url(group).replace(group.name(), name);
        let builder = LockManager::builder()
            .prefix("")
            .node(url)
            .node_timeout(5 * TTL);
        let locks = builder.build().unwrap();
        let report = eventually_async(DEADLINE, "the primary responds", || async {
            let report = check(&locks).await;
            let responds = report.servers[0].round_trip.is_some();
            if responds { Ok(report) } else { Err(report) }
        })
        .await;
        let mut kinds = report.findings.iter().map(|finding| finding.kind);
        let is_reported = kinds.any(|kind| kind == FindingKind::PlainText);
        assert_eq!(is_reported, is_remote, "{report}");
    }
}

#[tokio::test]
async fn embedded_nodes_are_reported() {
    let locks = LockManager::in_memory();
    let report = check(&locks).await;
    let [finding] = &*report.findings else {
        panic!("{report}")
    };
    assert_eq!(finding.kind, FindingKind::Embedded, "{report}");
    assert_eq!(finding.nodes.len(), 5);
    assert!(report.is_safe());
}

/// A cancelled check leaves no keys behind, and locks still work.
#[tokio::test]
async fn a_check_can_be_cancelled_at_any_await() {
    let (fleet, locks) = deployment_with(recommended()).await;
    let mut polls = 0;
    while dropped_after(polls, locks.check()).await.is_none() {
        polls += 1;
        cycle(&locks, "k", TTL).await;
    }
    assert!(polls > 0, "the check returned at the first poll");
    drop(locks);
    fleet.assert_no_keys("*").await;
    fleet.assert_no_waiters().await;
}

#[tokio::test]
async fn a_check_works_after_a_shutdown() {
    let (_fleet, locks) = deployment_with(recommended()).await;
    ready(&locks).await;
    locks.shutdown(Duration::ZERO).await;
    assert_eq!(check(&locks).await.findings, []);
}

//! Tests which findings a check reports for various deployments.

use std::time::Duration;

use super::*;
use crate::admin::check::finding::DownCause;
use crate::admin::check::{Report, ServerState};
use crate::node::redis::admin::facts::{Info, Security};
use crate::node::risks::{Risk, Risks};
use Severity::{Note, Problem, Warning};

fn good() -> Facts {
    Facts {
        round_trip: Duration::from_micros(200),
        voting: VotingState::Votes,
        security: Security::Tls,
        evicting_replicas: Vec::new(),
        needs_replicas: 0,
        info: Ok(Info {
            product: "redis".to_owned(),
            version: "7.0.15".to_owned(),
            compatible_with: Some((7, 0)),
            replicas: Some(0),
            has_aof: Some(true),
            maxmemory: Some(100 << 20),
            used_memory: Some(1 << 20),
            eviction: "noeviction".to_owned(),
            ..Info::default()
        }),
        appendfsync: Ok("everysec".to_owned()),
        save: Ok(String::new()),
        missing: Vec::new(),
        has_jobs: false,
        refuses_writes: None,
        no_tracking: None,
    }
}

/// Builds a deployment with one single-server node for each item of `found`.
fn deployment(found: impl IntoIterator<Item = ServerFound>) -> Deployment {
    let node = |(number, found)| {
        let node: Arc<str> = format!("node-{number}:6379").into();
        let name = Arc::clone(&node);
        let servers = vec![Diagnosis { name, found }];
        DiagnosedNode { node, servers }
    };
    let nodes: Vec<_> = (1..).zip(found).map(node).collect();
    Deployment {
        needed: nodes.len() / 2 + 1,
        nodes,
        node_timeout: Duration::from_millis(50),
        max_ttl: Duration::from_mins(1),
        risks: RiskSettings {
            accepted: Risks::default().with(Risk::ALL),
            ..RiskSettings::default()
        },
    }
}

/// Builds a deployment of `count` nodes: `first`, followed by healthy ones.
fn first_of(count: usize, first: ServerFound) -> Deployment {
    let others = std::iter::repeat_with(|| changed(|_| {}));
    deployment(std::iter::once(first).chain(others).take(count))
}

fn changed(change: impl FnOnce(&mut Facts)) -> ServerFound {
    let mut facts = good();
    change(&mut facts);
    ServerFound::Facts(Box::new(facts))
}

fn changed_info(change: impl FnOnce(&mut Info)) -> ServerFound {
    changed(|facts| change(facts.info.as_mut().expect("it is good")))
}

fn restarted(new: Option<&str>) -> ServerFound {
    changed(|facts| {
        facts.voting = VotingState::Abstains {
            remaining: Duration::from_millis(40_100),
            new: new.map(Arc::from),
        };
    })
}

fn missing(rules: &[&str]) -> ServerFound {
    let rules = rules.iter().map(|rule| Missing::Permission((*rule).into()));
    let rules = rules.collect();
    changed(|facts| facts.missing = rules)
}

/// Returns the findings, except for the two that even a healthy single node has. Also asserts that their texts are well
/// formed.
#[track_caller]
fn notable_findings(deployment: &Deployment) -> Vec<Finding> {
    let mut found = findings(deployment);
    found.retain(|finding| {
        let is_usual =
            finding.summary == "appendfsync is everysec" || finding.kind == Kind::OneNode;
        !is_usual
    });
    for finding in &found {
        for text in [&finding.summary, &finding.impact, &finding.fix] {
            let ends_well =
                text.ends_with(|last: char| last.is_alphanumeric() || "*)'".contains(last));
            assert!(ends_well && !text.contains("  "), "{text:?}");
        }
    }
    found
}

#[track_caller]
fn only_finding(deployment: &Deployment) -> Finding {
    let mut found = notable_findings(deployment);
    assert_eq!(found.len(), 1, "{found:?}");
    found.remove(0)
}

fn kinds(deployment: &Deployment) -> Vec<(Severity, Kind)> {
    let found = notable_findings(deployment).into_iter();
    found
        .map(|finding| (finding.severity, finding.kind))
        .collect()
}

#[test]
fn good_nodes_have_no_findings() {
    for count in [3, 5, 7] {
        assert_eq!(findings(&first_of(count, changed(|_| {}))), []);
    }
    let one = findings(&first_of(1, changed(|_| {}))).into_iter();
    let one: Vec<_> = one
        .map(|finding| (finding.severity, finding.kind))
        .collect();
    assert_eq!(one, [(Warning, Kind::Fsync), (Note, Kind::OneNode)]);
}

/// Each row has a faulty server, the expected finding, and its severity in deployments of three nodes and of one node.
#[test]
fn each_fault_of_a_server_is_found() {
    let reason = || Some(Arc::<str>::from("why"));
    let rows = [
        (
            changed_info(|info| info.eviction = "volatile-lru".to_owned()),
            (
                Kind::Eviction,
                "volatile-lru, with a maxmemory of 100.0 MiB",
            ),
            [Problem, Problem],
        ),
        (
            changed_info(|info| info.used_memory = Some(90 << 20)),
            (
                Kind::MemoryNearlyFull,
                "90.0 MiB of its maxmemory of 100.0 MiB",
            ),
            [Warning, Warning],
        ),
        (
            changed_info(|info| info.maxmemory = Some(0)),
            (Kind::NoMemoryLimit, "not set"),
            [Note, Note],
        ),
        (
            changed_info(|info| info.has_aof = Some(false)),
            (Kind::NoAppendOnlyFile, "writes nothing to disk"),
            [Warning, Problem],
        ),
        (
            changed(|facts| facts.appendfsync = Ok("no".to_owned())),
            (Kind::Fsync, "appendfsync is no"),
            [Warning, Warning],
        ),
        (
            changed_info(|info| info.disk_errors = vec!["a snapshot"]),
            (Kind::DiskError, "a snapshot"),
            [Warning, Warning],
        ),
        (
            changed_info(|info| {
                info.version = "6.0.20".to_owned();
                info.compatible_with = Some((6, 0));
            }),
            (Kind::OldVersion, "6.0.20"),
            [Problem, Problem],
        ),
        (
            changed(|facts| facts.security = Security::Plain),
            (Kind::PlainText, "not encrypted"),
            [Note, Note],
        ),
        (
            missing(&["+pttl"]),
            (Kind::NotPermitted, "+pttl"),
            [Warning, Warning],
        ),
        (
            missing(&["~{shop:*"]),
            (Kind::NotPermitted, "~{shop:*"),
            [Warning, Warning],
        ),
        (
            changed(|facts| facts.no_tracking = reason()),
            (Kind::NoTracking, "why"),
            [Warning, Warning],
        ),
        (
            changed(|facts| facts.appendfsync = Err("why".into())),
            (Kind::NotChecked, "CONFIG GET"),
            [Note, Note],
        ),
        (
            changed(|facts| facts.info = Err("why".into())),
            (Kind::NotChecked, "INFO"),
            [Problem, Warning],
        ),
        (
            changed(|facts| facts.round_trip = Duration::from_millis(13)),
            (Kind::TightTimeout, "13.0ms, and node_timeout is only 50ms"),
            [Warning, Warning],
        ),
        (
            ServerFound::Embedded,
            (Kind::Embedded, "in this process"),
            [Warning, Warning],
        ),
    ];
    for (first, (kind, summary), severities) in rows {
        for (count, severity) in [3, 1].into_iter().zip(severities) {
            let found = only_finding(&first_of(count, first.clone()));
            assert_eq!((found.kind, found.severity), (kind, severity), "{found}");
            assert!(found.nodes.join(" ") == "node-1:6379", "{found}");
            assert!(found.summary.contains(summary), "{found}");
        }
    }
}

#[test]
fn eviction_is_worse_with_a_memory_limit() {
    for policy in ["volatile-ttl", "allkeys-lfu"] {
        for (maxmemory, severity) in [
            (Some(100 << 20), Problem),
            (None, Problem),
            (Some(0), Warning),
        ] {
            let found = notable_findings(&first_of(
                3,
                changed_info(|info| {
                    info.eviction = policy.to_owned();
                    info.maxmemory = maxmemory;
                }),
            ));
            let finding = found.iter().find(|finding| finding.kind == Kind::Eviction);
            assert_eq!(finding.expect(policy).severity, severity, "{policy}");
        }
    }
}

#[test]
fn a_node_without_a_vote_is_a_problem_if_too_few_others_vote() {
    let full = changed(|facts| facts.refuses_writes = Some("OOM".into()));
    for (first, kind, summary) in [
        (
            ServerFound::Down("connection refused".into()),
            Kind::Down(DownCause::Other),
            "connection refused",
        ),
        (full, Kind::RefusesWrites, "OOM"),
        (
            restarted(None),
            Kind::RecentlyRestarted,
            "counts again in 41s",
        ),
    ] {
        let one = only_finding(&first_of(3, first.clone()));
        assert_eq!((one.severity, one.kind), (Warning, kind));
        assert!(one.summary.contains(summary), "{one}");
        let two = deployment([first.clone(), first, changed(|_| {})]);
        assert_eq!(kinds(&two), [(Problem, Kind::NoQuorum), (Problem, kind)]);
        let two = notable_findings(&two);
        assert!(
            two[0].summary.contains("votes: 1, required: 2"),
            "{}",
            two[0]
        );
        assert_eq!(two[0].nodes.len(), 0);
        assert_eq!(two[1].nodes.len(), 2, "one finding for both nodes");
    }
}

#[test]
fn a_new_deployment_is_no_outage() {
    let new = || restarted(Some("incarnation"));
    let full = || {
        let ServerFound::Facts(mut full) = new() else {
            panic!("it is new")
        };
        full.refuses_writes = Some("OOM".into());
        ServerFound::Facts(full)
    };
    let is_new = (Note, Kind::NewDeployment);
    assert_eq!(kinds(&deployment([new(), new(), new()])), [is_new]);
    let one_full = deployment([full(), new(), new()]);
    assert_eq!(kinds(&one_full), [(Warning, Kind::RefusesWrites), is_new]);
    let two_full = kinds(&deployment([full(), full(), new()]));
    assert_eq!(
        two_full,
        [(Problem, Kind::NoQuorum), (Problem, Kind::RefusesWrites)]
    );
    let not_all = kinds(&deployment([new(), new(), changed(|_| {})]));
    assert_eq!(not_all[0], (Problem, Kind::NoQuorum));
}

#[test]
fn a_wrong_server_is_always_a_problem() {
    for cause in [
        DownCause::IsReplica,
        DownCause::SameServer,
        DownCause::InCluster,
        DownCause::IsSentinel,
        DownCause::NotInCluster,
    ] {
        let found = only_finding(&first_of(3, ServerFound::Down(cause.because("why"))));
        assert_eq!((found.severity, found.kind), (Problem, Kind::Down(cause)));
        assert_eq!(found.summary, "it cannot be used: why");
    }
}

#[test]
fn settings_that_do_not_fit_are_found() {
    for nodes in [2, 4] {
        let found = kinds(&first_of(nodes, changed(|_| {})));
        assert_eq!(found, [(Warning, Kind::EvenNodes)]);
    }
    for (max_ttl, expected) in [
        (500, None),
        (499, Some((Warning, Kind::ShortMaxTtl))),
        (3_600_000, Some((Note, Kind::LongMaxTtl))),
    ] {
        let deployment = Deployment {
            max_ttl: Duration::from_millis(max_ttl),
            ..first_of(3, changed(|_| {}))
        };
        assert_eq!(kinds(&deployment), Vec::from_iter(expected), "{max_ttl}");
    }
}

/// Only a single node relies on its Redis replicas to preserve locks across a failover. With several nodes, a newly
/// promoted replica is excluded from the quorum instead.
#[test]
fn replicas_that_must_confirm_are_there_and_asked() {
    let with = |replicas: usize, needed| {
        changed(|facts| {
            let info = facts.info.as_mut().expect("it is good");
            info.replicas = Some(replicas);
            facts.needs_replicas = needed;
        })
    };
    for (nodes, replicas, needed, expected) in [
        (3, 1, 0, None),
        (1, 2, 1, Some((Warning, Kind::SomeReplicasNotAsked))),
        (3, 1, 1, None),
        (1, 1, 1, Some((Note, Kind::NoSpareReplica))),
        (1, 1, 0, Some((Warning, Kind::ReplicasNotAsked))),
        (3, 1, 2, Some((Warning, Kind::TooFewReplicas))),
    ] {
        let found = kinds(&first_of(nodes, with(replicas, needed)));
        assert_eq!(
            found,
            Vec::from_iter(expected),
            "{nodes} {replicas} {needed}"
        );
    }
    let alone = kinds(&first_of(1, with(1, 2)));
    assert_eq!(
        alone,
        [(Problem, Kind::NoQuorum), (Problem, Kind::TooFewReplicas)]
    );
}

#[test]
fn the_worst_finding_comes_first() {
    let bad = changed(|facts| {
        let info = facts.info.as_mut().expect("it is good");
        info.eviction = "allkeys-lru".to_owned();
        facts.appendfsync = Err("NOPERM".into());
        facts.security = Security::Plain;
    });
    let severities: Vec<_> = kinds(&first_of(4, bad))
        .into_iter()
        .map(|(one, _)| one)
        .collect();
    assert_eq!(severities, [Problem, Warning, Note, Note]);
}

/// A check with the wrong prefix probes keys that the service does not use, so it must advise verifying the prefix
/// before granting access to more keys.
#[test]
fn keys_that_are_not_permitted_may_have_the_wrong_prefix() {
    let fix = |rules: &[&str]| only_finding(&first_of(3, missing(rules))).fix;
    assert_eq!(fix(&["+pttl"]), "run ACL SETUSER <user> +pttl on the node");
    for (rules, opens_all) in [
        (&["~*"][..], true),
        (&["+pttl", "~*"], true),
        (&["~shop:*"], false),
    ] {
        let fix = fix(rules);
        assert!(
            fix.starts_with("check with the prefix of the service"),
            "{fix}"
        );
        assert!(
            fix.contains(&format!("ACL SETUSER <user> {}", rules.join(" "))),
            "{fix}"
        );
        assert_eq!(fix.contains("access to every key"), opens_all, "{fix}");
    }
}

#[test]
fn the_table_shows_why_a_node_has_no_vote() {
    let down = |cause: DownCause| ServerFound::Down(cause.because("why"));
    let command = changed(|facts| facts.missing = vec![Missing::Command("set".into())]);
    for (found, state, word) in [
        (
            missing(&["~*"]),
            ServerState::LacksPermission,
            "no permission",
        ),
        (command, ServerState::LacksCommands, "lacks commands"),
        (down(DownCause::Login), ServerState::Down, "refused"),
        (
            down(DownCause::ClientCertificate),
            ServerState::Down,
            "refused",
        ),
        (
            down(DownCause::NotPermitted),
            ServerState::Down,
            "no permission",
        ),
        (down(DownCause::NotListening), ServerState::Down, "down"),
        (down(DownCause::IsReplica), ServerState::Refused, "refused"),
    ] {
        let report = Report::new(&first_of(1, found));
        assert_eq!(report.servers[0].state, state);
        let text = report.to_string();
        let mut rows = text.lines().filter(|line| line.contains("node-1:6379"));
        assert!(rows.next().is_some_and(|row| row.contains(word)), "{text}");
        assert!(text.contains("\n0 of 1 node votes (required: 1)"), "{text}");
        assert!(!report.is_safe(), "{text}");
    }
    let report = Report::new(&first_of(1, missing(&["+pttl"])));
    assert_eq!(report.servers[0].state, ServerState::Votes);
    assert!(report.to_string().contains("\n1 of 1 node votes"));
}

#[test]
fn an_active_replica_of_keydb_is_a_problem() {
    let keydb = crate::node::redis::info::read_info(
        "role:active-replica\r\nmaster_link_status:up\r\nslave_read_only:0\r\nconnected_slaves:1\r\n",
    );
    for (nodes, needs_replicas) in [(1, 0), (1, 1), (3, 0)] {
        let server = changed(|facts| {
            facts.info = Ok(keydb.clone());
            facts.needs_replicas = needs_replicas;
        });
        let report = Report::new(&first_of(nodes, server));
        let text = report.to_string();
        assert!(!report.is_safe(), "{text}");
        assert!(
            text.contains("both sides can grant the same lock"),
            "{text}"
        );
        assert!(
            !text.contains("replicas=1") && !text.contains("primary, 1"),
            "{text}"
        );
    }
}

//! `check` reports each permission that the Redis user does not have.

use lock_runtime::LockManager;
use lock_runtime::admin::{DownCause, Finding, FindingKind, Report, Severity};
use lock_tests::{RedisServer, acl};
use std::time::Duration;

/// Long, because a busy test machine is not an outage.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);

/// One server with the documented user.
struct Deployment {
    server: RedisServer,
    locks: LockManager,
}

impl Deployment {
    /// Changes the permissions of the user with these rules of `ACL SETUSER`.
    fn start(rules: &[&str]) -> Self {
        // The normal user of the test servers may use keys without the prefix, but the documented one may not.
        let server = RedisServer::options().everything_permitted().start();
        server.command::<()>(&acl::command());
        // The manager connects as soon as it is built, so the rules come first.
        server.command::<()>(&[&["ACL", "SETUSER", "shop"], rules].concat());

        let locks = LockManager::builder()
            .node(format!("redis://shop:password@{}", server.name()))
            .node_timeout(NODE_TIMEOUT)
            .prefix("shop:")
            // Some rules forbid `INFO`.
            .accept("eviction");
        let locks = locks.build().expect("the configuration is valid");
        Self { server, locks }
    }

    fn change_user(&self, rules: &[&str]) {
        let command = [&["ACL", "SETUSER", "shop"], rules].concat();
        self.server.command::<()>(&command);
    }

    async fn check(&self) -> Report {
        let report = self.locks.check().await;
        assert_eq!(self.server.keys("*"), Vec::<String>::new());
        report
    }
}

fn find(report: &Report, kind: FindingKind) -> Option<&Finding> {
    report.findings.iter().find(|finding| finding.kind == kind)
}

/// The severity of the missing permissions, and the rules of `ACL SETUSER` that would add them.
fn missing(report: &Report) -> Option<(Severity, Vec<&str>)> {
    let finding = find(report, FindingKind::NotPermitted)?;
    let (_, command) = finding.fix.split_once("ACL SETUSER <user> ")?;
    let rules = command
        .split(' ')
        .take_while(|rule| rule.starts_with(['+', '~']));
    Some((finding.severity, rules.collect()))
}

/// Only the persistence settings cannot be checked. They need one more permission, which the report names.
#[tokio::test]
async fn the_documented_permissions_are_enough() {
    let deployment = Deployment::start(&[]);
    let report = deployment.check().await;
    assert_eq!(missing(&report), None, "{report}");
    let unseen = find(&report, FindingKind::NotChecked).expect("a finding");
    assert!(unseen.fix.contains("+config|get"), "{unseen}");

    let deployment = Deployment::start(&["+config|get"]);
    let report = deployment.check().await;
    assert_eq!(
        find(&report, FindingKind::NotChecked),
        None,
        "the permission that the report asked for is not enough\n{report}"
    );
}

/// Only Valkey restricts users to databases.
#[tokio::test]
async fn a_forbidden_database_is_named() {
    let valkey = super::repository("target/conda/valkey-9.1/bin/valkey-server");
    let advice = "this test needs Valkey: run `scripts/test --tools servers`";
    assert!(valkey.exists(), "{advice}");
    let options = RedisServer::options().binary(&valkey);
    let server = options.everything_permitted().start();
    server.command::<()>(&acl::command());
    let manager = |database| {
        let url = format!("redis://shop:password@{}/{database}", server.name());
        let builder = lock_tests::patient_builder().node(url).prefix("shop:");
        builder.build().expect("the configuration is valid")
    };
    let connected = manager(0);
    lock_tests::ready(&connected).await;

    server.command::<()>(&["ACL", "SETUSER", "shop", "db=1"]);

    for (locks, database) in [(connected, 0), (manager(0), 0), (manager(2), 2)] {
        let error = locks.lock("k").acquire().await.unwrap_err().to_string();
        for text in [error, locks.check().await.to_string()] {
            let names_it = text.contains(&format!("must allow database {database}"));
            assert!(names_it && !text.contains("~shop:"), "{text}");
        }
    }
}

#[tokio::test]
async fn each_missing_command_permission_is_reported() {
    use Severity::{Problem, Warning};
    for (command, severity) in [
        ("get", Problem),
        ("set", Problem),
        ("del", Problem),
        ("pttl", Warning),
        ("pexpire", Warning),
        ("client|caching", Warning),
        ("time", Warning),
        ("ping", Warning),
    ] {
        let deployment = Deployment::start(&[&format!("-{command}")]);
        let report = deployment.check().await;
        let rule = format!("+{command}");
        assert_eq!(missing(&report), Some((severity, vec![&*rule])), "{report}");

        deployment.change_user(&[&rule]);
        assert_eq!(missing(&deployment.check().await), None, "after {rule}");
    }
}

#[tokio::test]
async fn each_missing_key_pattern_is_reported() {
    use Severity::{Problem, Warning};
    for (patterns, severity, expected) in [
        (&["resetkeys", "~{shop:*"][..], Problem, &["~shop:*"][..]),
        (&["resetkeys", "~shop:*"], Warning, &["~{shop:*"]),
        (&["resetkeys"], Problem, &["~shop:*", "~{shop:*"]),
    ] {
        let deployment = Deployment::start(patterns);
        let report = deployment.check().await;
        assert_eq!(
            missing(&report),
            Some((severity, expected.to_vec())),
            "{report}"
        );

        deployment.change_user(expected);
        assert_eq!(
            missing(&deployment.check().await),
            None,
            "after {expected:?}"
        );
    }
}

/// Locks need scripts, so the library does not use such a node.
#[tokio::test]
async fn a_node_without_permission_for_scripts_is_down() {
    for command in ["evalsha", "eval"] {
        let deployment = Deployment::start(&[&format!("-{command}")]);
        let report = deployment.check().await;
        let down = find(&report, FindingKind::Down(DownCause::NotPermitted));
        let is_named = down.is_some_and(|down| down.summary.contains(command));
        assert!(is_named, "{report}");
        assert!(!report.is_safe());
    }
}

#[tokio::test]
async fn without_permission_for_info_the_version_is_unknown() {
    let deployment = Deployment::start(&["-info"]);
    let report = deployment.check().await;
    let about_info = |finding: &&Finding| {
        finding.kind == FindingKind::NotChecked && finding.fix.contains("+info")
    };
    let finding = report.findings.iter().find(about_info);
    let finding = finding.expect("a finding about INFO");
    assert_eq!(finding.severity, Severity::Warning);
    assert_eq!(report.servers[0].version, None);
}

#[tokio::test]
async fn each_renamed_command_is_reported() {
    let server = RedisServer::options()
        .also_permitted("+config|get")
        .without("PTTL")
        .without("DEL")
        .start();
    let locks = LockManager::builder()
        .prefix("")
        .node(server.url())
        .node_timeout(NODE_TIMEOUT)
        .build()
        .unwrap();
    let report = locks.check().await;
    let unknown = find(&report, FindingKind::UnknownCommands).expect("a finding");
    assert!(unknown.summary.contains("del, pttl"), "{unknown}");
    assert!(!report.is_safe());
}

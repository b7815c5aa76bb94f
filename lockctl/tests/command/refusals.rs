//! Settings that would silently skip or repeat a job are refused, and `check` says what to set.

use std::assert_matches;

use lock_tests::{Fleet, RedisServer, SentinelDeployment};

use crate::site::{Site, assert_status, shell};

/// Returns the fixes for what a service would refuse.
fn fixes(report: &str) -> Vec<String> {
    let report: serde_json::Value = serde_json::from_str(report).unwrap();
    let findings = report["findings"].as_array().unwrap().iter();
    let refusals = findings.filter(|finding| finding["kind"] == "NotAccepted");
    refusals.map(|finding| finding["fix"].to_string()).collect()
}

#[test]
fn an_empty_prefix_must_be_accepted() {
    let run = |line: &str, status| assert_status(shell("memory()", line), status).1;
    for line in [
        "LOCK_PREFIX= $RUN -- true",
        "unset LOCK_PREFIX; $RUN -- true",
        "$RUN --prefix '' -- true",
        "LOCK_PREFIX= lockctl inspect k",
    ] {
        let message = run(line, 64);
        assert!(message.contains("must stay without one"), "{message}");
        run(
            &format!("export LOCK_ACCEPT=' eviction, no-prefix'; {line}"),
            0,
        );
    }
    assert!(run("LOCK_ACCEPT=eviction,all $RUN -- true", 64).contains("word 2 is unknown"));
}

#[test]
fn operator_commands_work_on_a_refused_server_and_check_names_the_setting() {
    let options = RedisServer::options().everything_permitted();
    let options = options.argument("--maxmemory", "64mb");
    let fleet = Fleet::of([options.argument("--maxmemory-policy", "volatile-lru")]);
    let site = Site { fleet };
    let message = site.assert("$RUN -- true", 69).1;
    assert_eq!(
        message.matches("LOCK_ACCEPT=eviction").count(),
        1,
        "{message}"
    );
    site.assert("LOCK_ACCEPT=eviction $RUN --every 1h -- true", 0);
    site.assert(
        "lockctl inspect k && lockctl list && lockctl rerun k --yes",
        0,
    );

    let report = site.assert("LOCK_PREFIX= lockctl check --json", 1).0;
    assert!(report.contains("NoAppendOnlyFile"), "{report}");
    let found = fixes(&report);
    let is_exact = |fix: &String| fix.ends_with("LOCK_ACCEPT=no-prefix,eviction\"");
    assert!(found.len() == 2 && found.iter().all(is_exact), "{found:?}");
    let accepted = "LOCK_PREFIX= LOCK_ACCEPT=no-prefix,eviction lockctl check --json";
    assert_eq!(fixes(&site.assert(accepted, 1).0), [""; 0]);
}

#[tokio::test]
async fn a_sentinel_group_or_a_cluster_needs_replicas_in_its_url() {
    let deployment = SentinelDeployment::options()
        .replicas(1)
        .also_permitted("+config|get")
        .start()
        .await;
    let url = deployment
        .url(deployment.group())
        .replace("?replicas=0", "");
    let cluster = url.replace("sentinel", "cluster");
    for url in [&url, cluster.rsplit_once('/').unwrap().0] {
        let message = assert_status(shell(url, "$RUN -- true"), 64).1;
        assert!(message.contains("add replicas=N"), "{message}");
    }
    let report = assert_status(shell(&url, "lockctl check --json"), 1).0;
    assert!(fixes(&report)[0].contains("add replicas=1 "), "{report}");
    assert_status(shell(&format!("{url}?replicas=0"), "$RUN -- true"), 0);
}

#[test]
fn a_schedule_that_depends_on_the_machines_zone_needs_a_zone() {
    for (zone, flags, status) in [
        ("Europe/Berlin", "--cron '0 3 * * *'", 64),
        ("Europe/London", "--cron '0 3 * * *'", 64),
        ("EST5", "--cron '* * * * MON'", 64),
        ("Asia/Kolkata", "--cron '0 * * * *'", 64),
        ("Europe/Berlin", "--cron '0 * * * *'", 0),
        ("Europe/Berlin", "--cron '0 3 * * *' --zone UTC", 0),
        ("Europe/Berlin", "--cron 'CRON_TZ=UTC 0 3 * * *'", 0),
    ] {
        let line = format!("TZ={zone} $RUN --quiet {flags} -- true");
        let message = assert_status(shell("memory()", &line), status).1;
        assert_eq!(
            message.contains("--zone UTC keeps"),
            status == 64,
            "{message}"
        );
    }
}

#[test]
fn only_run_refuses_a_key_with_an_unexpanded_variable() {
    let run = |line: String, status| assert_status(shell("memory()", &line), status);
    for key in [
        "report:$(TENANT)",
        "report:${TENANT}",
        "report:{{ tenant }}",
    ] {
        run(format!("$RUN --key '{key}' -- true"), 64);
        run(format!("lockctl inspect '{key}'"), 0);
    }
    run("$RUN --key 'user:$ann:<b>:%x%:{a}' -- true".to_owned(), 0);
}

#[tokio::test]
async fn check_reports_a_replica_that_evicts() {
    let deployment = SentinelDeployment::options()
        .replicas(1)
        .also_permitted("+config|get")
        .start()
        .await;
    let (url, servers) = (
        deployment.url(deployment.group()),
        deployment.group().servers(),
    );
    let replica = servers.iter().find(|it| !it.is_primary()).unwrap();
    let check = |line: &str| {
        let report = shell(&url, line).output().unwrap().stdout;
        fixes(&String::from_utf8(report).unwrap())
    };
    assert_eq!(check("lockctl check --json"), [""; 0]);

    replica.set_config("maxmemory", "64mb");
    replica.set_config("maxmemory-policy", "allkeys-lru");
    let found = check("lockctl check --json");
    assert_matches!(&*found, [fix] if fix.ends_with("LOCK_ACCEPT=eviction\""));
    assert_eq!(check("LOCK_ACCEPT=eviction lockctl check --json"), [""; 0]);

    replica.pause();
    assert_eq!(check("lockctl check --json"), [""; 0]);
}

#[test]
fn check_reports_an_unreadable_policy_until_it_is_accepted() {
    let options = RedisServer::options().everything_permitted();
    let server = options.user("app", "pw").start();
    server.command::<()>(&["ACL", "SETUSER", "app", "-@dangerous"]);
    let url = format!("redis://app:pw@{}", server.name());

    let report = assert_status(shell(&url, "lockctl check --json"), 1).0;
    assert_matches!(&*fixes(&report), [fix] if fix.contains("permit +info"), "{report}");
    assert_status(shell(&url, "$RUN -- true"), 69);
    assert_status(
        shell(
            &url,
            "export LOCK_ACCEPT=eviction; lockctl check && $RUN -- true",
        ),
        0,
    );
}

#[test]
fn each_zone_that_a_scheduler_may_use_is_compared() {
    let run = |machine: &str, variables: &str, status| {
        let line = format!(
            "unshare --map-root-user --mount sh -c 'mount -t tmpfs none /etc && ln -s /usr/share/zoneinfo/{machine} /etc/localtime && \
             {variables} $RUN --quiet --cron \"0 3 * * *\" -- true'"
        );
        assert_status(shell("memory()", &line), status).1
    };

    let message = run("UTC", "CRON_TZ=Europe/London", 64);
    for part in [
        "CRON_TZ is Europe/London",
        "the machine's zone is UTC",
        "scheduler",
    ] {
        assert!(message.contains(part), "{message}");
    }
    let message = run("Europe/Berlin", "TZ=UTC", 64);
    assert!(
        message.contains("TZ is UTC") && message.contains("Europe/Berlin"),
        "{message}"
    );
    let message = run("Europe/Berlin", "CRON_TZ=Europe/Berlin", 64);
    assert!(message.ends_with("--zone Europe/Berlin\n"), "{message}");
    run("UTC", "CRON_TZ=UTC TZ=Africa/Abidjan", 0);
    run("UTC", "CRON_TZ=", 0);
}

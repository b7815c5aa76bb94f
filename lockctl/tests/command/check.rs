//! The output and the statuses of `lockctl check`.

use crate::site::{Site, assert_status, shell};
use lock_tests::{Fleet, RedisServer, acl};

fn durable_site() -> Site {
    let options = RedisServer::options().everything_permitted();
    let fleet = Fleet::of([options.append_only("everysec")]);
    Site { fleet }
}

#[test]
fn findings_are_reported_as_json() {
    let site = durable_site();
    assert_eq!(site.json("check", 0)["safe"], true);

    site.fleet.servers()[0].kill();
    let report = site.json("check", 1);
    assert_eq!(report["servers"][0]["state"], "Down");
    assert_eq!(report["findings"][0]["severity"], "problem");
}

#[test]
fn a_problem_names_its_server_and_fails_the_check() {
    let site = durable_site();
    let server = &site.fleet.servers()[0];
    let (output, _) = site.assert("lockctl check", 0);
    assert!(output.contains(&server.name()), "{output}");

    server.set_config("maxmemory", "100mb");
    server.set_config("maxmemory-policy", "volatile-ttl");
    let (output, _) = site.assert("lockctl check", 1);
    let mut problems = output.lines().filter(|line| line.starts_with("problem: "));
    assert!(
        problems.any(|line| line.contains(&server.name()) && line.contains("volatile-ttl")),
        "{output}"
    );
}

/// The documented user may only use keys with the prefix `shop:`.
#[test]
fn permissions_are_checked_for_the_prefix_of_the_service() {
    let site = durable_site();
    let server = &site.fleet.servers()[0];
    server.command::<()>(&acl::command());
    let node = format!("redis://shop:password@{}", server.name());
    for (line, is_permitted) in [
        ("lockctl check", true),
        ("lockctl check --prefix other:", false),
        ("LOCK_PREFIX=other: lockctl check", false),
        ("LOCK_PREFIX=other: lockctl check --prefix shop:", true),
    ] {
        let (output, _) = assert_status(shell(&node, line), i32::from(!is_permitted));
        for text in ["its user lacks permissions", "  no permission  "] {
            assert_eq!(output.contains(text), !is_permitted, "{line}: {output}");
        }
    }
}

#[test]
fn a_flag_replaces_an_invalid_variable() {
    for (variable, flag) in [
        (r#"LOCK_PREFIX='"shop:"'"#, r#"--prefix '"shop:"'"#),
        ("LOCK_MAX_TTL=2d", "--max-ttl 60s"),
    ] {
        let line = format!("{variable} lockctl check");
        assert_status(shell("memory()", &line), 64);
        assert_status(shell("memory()", &format!("{line} {flag}")), 0);
    }
}

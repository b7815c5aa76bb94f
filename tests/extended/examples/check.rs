//! The example `check`: its output and its exit codes.

use lock_tests::processes::{assert_example_output, assert_example_with_output, run_example};
use lock_tests::{Fleet, RedisServer, acl};

async fn assert_check(
    nodes: &str,
    arguments: &[&str],
    code: i32,
    is_expected: impl Fn(&str) -> bool,
) {
    assert_example_output("check", nodes, arguments, code, is_expected).await;
}

#[tokio::test]
async fn the_exit_code_is_1_if_there_are_problems() {
    let options = || {
        let options = RedisServer::options().everything_permitted();
        options.append_only("everysec")
    };
    let fleet = Fleet::of([options(), options(), options()]);
    let (nodes, servers) = (fleet.lock_nodes(), fleet.servers());
    assert_check(&nodes, &[], 0, |output| {
        let names_all_servers = servers.iter().all(|server| output.contains(&server.name()));
        names_all_servers && output.contains("note: ") && output.contains("fix: ")
    })
    .await;

    servers[0].set_config("maxmemory", "100mb");
    servers[0].set_config("maxmemory-policy", "volatile-ttl");
    assert_check(&nodes, &["--prefix", "shop:"], 1, |output| {
        let mut problems = output.lines().filter(|line| line.starts_with("problem: "));
        problems.any(|line| line.contains(&servers[0].name()) && line.contains("volatile-ttl"))
    })
    .await;
}

/// The user from the documentation may only use keys with the prefix `shop:`.
#[tokio::test]
async fn permissions_are_checked_for_the_prefix_of_the_service() {
    let options = RedisServer::options().everything_permitted();
    let server = options.append_only("everysec").start();
    server.command::<()>(&acl::command());
    let node = format!("redis://shop:password@{}", server.name());
    let without_prefix = [("LOCK_NODES", &*node)];
    let with_prefix = [("LOCK_NODES", &*node), ("LOCK_PREFIX", "shop:")];
    for (variables, arguments, is_permitted) in [
        (&without_prefix[..], &[][..], false),
        (&without_prefix, &["--prefix", "shop:"], true),
        (&with_prefix, &[], true),
        (&with_prefix, &["--prefix", "other:"], false),
    ] {
        let code = i32::from(!is_permitted);
        assert_example_with_output("check", variables, arguments, code, |output| {
            let has_problem = output.contains("its user lacks permissions");
            let mut rows = output
                .lines()
                .filter(|line| line.starts_with(&server.name()));
            let row = rows.next().unwrap_or_default();
            has_problem != is_permitted && row.contains("  no permission  ") != is_permitted
        })
        .await;
    }
}

#[tokio::test]
async fn the_exit_code_is_2_if_the_arguments_are_invalid() {
    for (nodes, arguments) in [
        (None, &[][..]),
        (Some(""), &[]),
        (Some("http://127.0.0.1:1"), &[]),
        (Some("memory()"), &["--max-ttl", "0"]),
        (Some("memory()"), &["--max-ttl", "a while"]),
        (Some("memory()"), &["--unknown"]),
    ] {
        let (code, output) = run_example("check", nodes, arguments).await;
        assert_eq!((code, &*output), (Some(2), ""), "{nodes:?} {arguments:?}");
    }
    let (code, output) = run_example("check", None, &["--help"]).await;
    assert_eq!(code, Some(0));
    assert!(output.contains("LOCK_NODES"), "{output}");
}

#[tokio::test]
async fn the_variables_are_read_as_in_a_service_unless_a_flag_replaces_them() {
    for (variable, arguments, code) in [
        (("LOCK_PREFIX", "\"shop:\""), &[][..], 2),
        (("LOCK_PREFIX", "\"shop:\""), &["--prefix", "\"shop:\""], 0),
        (("LOCK_MAX_TTL", "2d"), &[], 2),
        (("LOCK_MAX_TTL", "2d"), &["--max-ttl", "60"], 0),
    ] {
        let variables = [("LOCK_NODES", "\"memory()\"\r"), variable];
        let has_report_if_valid = |output: &str| output.is_empty() == (code == 2);
        assert_example_with_output("check", &variables, arguments, code, has_report_if_valid).await;
    }
}

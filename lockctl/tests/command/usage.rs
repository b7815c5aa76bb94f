//! Bad input, help and completions.

use crate::site::{Site, assert_status, shell};

#[test]
fn bad_input_gets_one_sentence_and_its_status() {
    for (line, status, cause) in [
        ("lockctl", 64, "requires a subcommand"),
        ("lockctl lsit", 64, "lsit"),
        ("$RUN", 64, "after `--`"),
        ("$RUN echo ran", 64, "after `--`"),
        ("lockctl run --key k --no-extend -- echo ran", 64, "--ttl"),
        (
            "lockctl run --key k --hold-at-least 1s -- echo ran",
            64,
            "--ttl",
        ),
        ("lockctl run --key k --ttl 0s -- echo ran", 64, "it is zero"),
        ("$RUN --wait 5 -- echo ran", 64, "with the unit"),
        ("$RUN --wait 5M -- echo ran", 64, "with the unit"),
        ("$RUN --every 0s -- echo ran", 64, "invalid schedule"),
        (
            "$RUN --hold-at-least 2h -- echo ran",
            64,
            "invalid hold_at_least",
        ),
        (
            "$RUN --every 1h --tick 1 -- echo ran",
            64,
            "cannot be used with",
        ),
        ("$RUN --permits 0 -- echo ran", 64, "from 1 to 1024"),
        ("$RUN --permits -1 -- echo ran", 64, "from 1 to 1024"),
        ("$RUN --permits 1025 -- echo ran", 64, "from 1 to 1024"),
        ("$RUN --permits 2 --key l -- echo ran", 64, "one --key"),
        ("$RUN --permits 2 --every 1h -- true", 64, "--permits"),
        ("$RUN --permits 2 -- lockctl list", 64, "--pass-nodes"),
        ("lockctl release k --permit 1024", 64, "0..=1023"),
        ("lockctl rerun k --permit 1", 64, "--permit"),
        ("$RUN --tick -1 -- echo ran", 64, "whole number"),
        ("$RUN --tick 1 --repeat -- echo ran", 64, "--repeat needs"),
        ("$RUN --zone UTC -- echo ran", 64, "need --cron"),
        (
            "$RUN --cron '0 25 * * *' -- echo ran",
            64,
            "the hour (0 to 23)",
        ),
        (
            "$RUN --cron '61 0 3 * * *' --repeat -- echo ran",
            64,
            "the second",
        ),
        (
            "$RUN --cron @daily --zone Mars -- echo ran",
            64,
            "time zone",
        ),
        ("$RUN --key '' -- echo ran", 64, "it is empty"),
        (
            "lockctl run --key '' --ttl 9s --every 1h --repeat -- echo ran",
            64,
            "it is empty",
        ),
        ("LOCK_NODES= $RUN -- echo ran", 64, "LOCK_NODES"),
        (
            "LOCK_NODES=nonsense lockctl check",
            64,
            "invalid LOCK_NODES",
        ),
        ("$RUN -- lockctl list", 64, "--pass-nodes"),
        ("LOCK_MAX_TTL=60 $RUN -- echo ran", 64, "LOCK_MAX_TTL"),
        (
            "LOCK_PREFIX= LOCK_ACCEPT=no-prefix lockctl list",
            64,
            "needs a prefix",
        ),
        ("lockctl check >/dev/full", 71, "cannot write"),
        ("$RUN --key 'k\r' -- true", 0, "invisible"),
        ("$RUN -- 'echo ran'", 127, "sh -c"),
        ("$RUN -- cd /", 127, "sh -c"),
        ("$RUN -- HOME=/srv true", 127, "sh -c"),
        ("$RUN -- /", 126, "cannot run `/`"),
        ("$RUN -- no-such-program", 127, "no-such-program"),
        (
            "$RUN --cron @yearly --repeat -- no-such-program",
            127,
            "no-such-program",
        ),
    ] {
        let (output, error) = assert_status(shell("memory()", line), status);
        assert!(
            output.is_empty() && error.lines().count() == 1 && error.contains(cause),
            "{line}: {output}{error}"
        );
    }
}

#[test]
fn an_outage_has_its_own_status() {
    let site = Site::start(1);
    let server = &site.fleet.servers()[0];
    server.kill();
    for line in [
        "$RUN -- echo ran",
        "$RUN --every 1h -q -- echo ran",
        "lockctl list",
    ] {
        let (output, error) = site.assert(line, 69);
        assert!(
            output.is_empty() && error.lines().count() == 1 && error.contains(&server.name()),
            "{line}: {output}{error}"
        );
    }
    for arguments in ["inspect k", "release k --yes", "rerun k --yes"] {
        assert_eq!(site.json(arguments, 69)["state"], "unknown");
    }
}

#[tokio::test]
async fn a_waiting_run_reports_a_node_that_it_cannot_use() {
    let site = Site::start(1);
    site.fleet.servers()[0].kill();
    let line = site.spawn("--ttl 60s --wait forever", "true").line().await;
    assert!(line.contains("lock node cannot be used"), "{line}");
}

#[test]
fn help_and_completions_need_no_server() {
    let (help, _) = assert_status(shell("", "lockctl --help"), 0);
    assert_eq!(help.matches("\n  lockctl ").count(), 3, "{help}");
    for name in ["bash", "zsh", "fish"] {
        let (script, _) = assert_status(shell("", &format!("lockctl completions {name}")), 0);
        assert!(script.contains("busy-status") && !script.contains("internal"));
    }
}

#[test]
fn the_documented_unit_signals_only_lockctl_and_has_valid_flags() {
    let page = include_str!("../../../docs/reference/lockctl.md");
    assert!(page.lines().any(|line| line == "KillMode=mixed"));
    let mut lines = page.lines();
    let start = lines.find_map(|line| line.strip_prefix("ExecStart=/usr/local/bin/"));
    let (flags, _) = start.unwrap().split_once(" -- ").unwrap();
    let line = format!("{flags} -- no-such-program");
    assert_status(shell("memory()", &line), 127);
}

#[test]
fn it_refuses_exactly_the_pairs_of_the_table() {
    let fleet = lock_tests::Fleet::start(1);
    let site = Site { fleet };
    let flag = |setting| match setting {
        "keys" => Some("--key other"),
        "hold_at_least" => Some("--hold-at-least 10ms"),
        "max_hold" => Some("--max-hold 1m"),
        "extend = false" => Some("--no-extend"),
        "permits" => Some("--permits 2"),
        "cron" => Some("--cron @hourly"),
        "every" => Some("--every 1h"),
        "tick" => Some("--tick 1"),
        "fenced"
        | "release = background"
        | "on_cancel = finish"
        | "remember"
        | "transaction"
        | "redis = optional" => None,
        _ => panic!("does lockctl have a flag for {setting}?"),
    };
    for (key, (pair, is_refused)) in lock_tests::conflicts::pairs().into_iter().enumerate() {
        if let [Some(one), Some(other)] = pair.map(flag) {
            let line =
                format!("lockctl run --key k{key} --ttl 30s --wait 30s {one} {other} -- true");
            site.assert(&line, if is_refused { 64 } else { 0 });
        }
    }
}

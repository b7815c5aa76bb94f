//! The text of the runbook: each alert has a section, and the commands for a new password work.

use crate::operators::{read, repository};
use lock_tests::RedisServer;
use std::collections::BTreeSet;
use std::process::Command;

fn runbook() -> String {
    read(&repository("deploy/runbook.md"))
}

#[test]
fn every_alert_has_a_section_and_every_section_an_alert() {
    /// The rest of each line that begins with this prefix.
    fn after<'a>(text: &'a str, prefix: &str) -> BTreeSet<&'a str> {
        let lines = text.lines().map(str::trim);
        lines.filter_map(|line| line.strip_prefix(prefix)).collect()
    }
    let folder = std::fs::read_dir(repository("deploy/prometheus/rules"));
    let files = folder.expect("the folder exists");
    let rules: String = files
        .map(|file| read(&file.expect("the folder is readable").path()))
        .collect();
    let alerts = after(&rules, "- alert: ");
    assert!(alerts.len() > 10, "{alerts:?}");
    assert_eq!(alerts, after(&runbook(), "### "));
}

/// The test runs the commands of the runbook. Between the two steps, both passwords must work.
/// Other users of the machine can see a command line, so it must not contain a password.
#[test]
fn the_documented_commands_change_a_password() {
    let server = RedisServer::start();
    let runbook = runbook();
    let code = runbook.split('`').skip(1).step_by(2);
    let commands: Vec<_> = code
        .filter(|code| code.contains("redis-cli") && code.contains("acl setuser"))
        .collect();
    let port = server.port().to_string();
    let run = |command: &str| {
        assert!(command.contains("-p 7601 "), "{command}");
        let output = Command::new("sh")
            .args(["-c", &command.replace("7601", &port)])
            .env("old", "the-old-one")
            .env("new", "the-new-one")
            .output();
        let output = output.expect("a shell is installed");
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), "OK");
    };
    let accepts = |password: &str| {
        let client = redis::Client::open(format!("redis://shop:{password}@{}", server.name()));
        client.is_ok_and(|client| client.get_connection().is_ok())
    };
    let [add_new, remove_old] = commands[..] else {
        panic!("expected one command that adds a password and one that removes it: {commands:?}");
    };
    for command in commands {
        assert!(command.ends_with("-x acl setuser shop"), "{command}");
    }
    run(&add_new.replace("$new", "$old"));
    let _: String = server.command(&["ACL", "SETUSER", "shop", "on", "+@all"]);
    let accepted = || (accepts("the-old-one"), accepts("the-new-one"));
    assert_eq!(accepted(), (true, false));
    run(add_new);
    assert_eq!(accepted(), (true, true));
    run(remove_old);
    assert_eq!(accepted(), (false, true));
}

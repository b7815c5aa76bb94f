//! `pause` and `resume`.

use crate::site::{Site, assert_end};

#[tokio::test]
async fn it_stops_a_run_and_keeps_the_job_from_starting() {
    let site = Site::start(3);
    let mut run = site.hold("--ttl 30s --every 1h --max-hold 1h").await;
    lock_tests::eventually(lock_tests::DEADLINE, "the start is written", || {
        site.json("inspect k", 0)["runs"][0]["outcome"] == "running"
    })
    .await;
    let (_, preview) = site.assert("lockctl pause k --for 2h", 2);
    assert!(
        preview.contains("pause k, which stops the run that"),
        "{preview}"
    );
    let (_, advice) = site.assert("lockctl release k", 2);
    assert!(
        advice.contains("will start again") && advice.contains("lockctl pause"),
        "{advice}"
    );
    assert_eq!(site.json("inspect k", 0)["state"], "held");

    assert!(site.json("pause k --for 2h --yes", 0)["free_in_ms"].as_u64() > Some(7_000_000));
    let output = assert_end(&mut run, 74).await;
    assert!(
        output.contains("an operator has paused it") && !output.contains("vanished"),
        "{output}"
    );
    let lock = site.json("list", 0)["locks"][0].take();
    assert_eq!(
        (&lock["state"], &lock["paused_nodes"]),
        (&"paused".into(), &3.into())
    );
    assert_eq!(lock["runs"][0]["outcome"], "stopped");
    assert!(
        site.assert("lockctl inspect k", 0)
            .0
            .contains("k: paused for 1h")
    );
    let (_, busy) = site.assert("$RUN -- true", 75);
    assert!(busy.contains("paused by an operator"), "{busy}");
    let (_, advice) = site.assert("lockctl release k --yes", 2);
    assert!(advice.contains("lockctl resume"), "{advice}");

    let (answer, _) = site.assert("lockctl resume k", 0);
    assert!(answer.contains("k: resumed; it is free in"), "{answer}");
    assert!(answer.contains("it runs at once, unless"), "{answer}");
    assert!(site.json("inspect k", 0)["expires_in_ms"].as_u64() <= Some(60_000));
}

#[test]
fn it_refuses_what_cannot_work() {
    let site = Site::start(1);
    for line in [
        "lockctl pause k --yes",
        "lockctl pause k --for 31d --yes --force",
        "lockctl pause k --for soon --yes",
        "LOCK_NODES=none lockctl pause k --for 1h --yes",
        "LOCK_NODES='memory()' lockctl pause k --for 1h --yes",
    ] {
        site.assert(line, 64);
    }
    let (_, message) = site.assert("lockctl resume k --yes", 2);
    assert!(message.contains("k is not paused"), "{message}");
}

#[test]
fn an_unknown_key_needs_force() {
    let site = Site::start(1);
    site.assert("lockctl run --key cleared --tick 1 -- true", 0);
    site.assert("lockctl rerun cleared --yes", 0);
    site.fleet.servers()[0].command::<()>(&["DEL", "{shop:cleared}:lock-runs"]);

    let commands = ["rerun --now --yes", "pause --for 1h --yes"];
    for command in commands {
        let (_, message) = site.assert(&format!("lockctl {command} 'cl*'"), 2);
        assert!(
            message.contains("patterns are not expanded") && message.contains("--force"),
            "{message}"
        );
        site.assert(&format!("lockctl {command} 'cl*' --force"), 0);
        site.assert(&format!("lockctl {command} cleared"), 0);
    }
    site.assert("lockctl pause 'cl*' --for 2h --yes", 0);

    site.fleet.servers()[0].kill();
    for command in commands {
        site.assert(&format!("lockctl {command} other"), 69);
    }
}

#[test]
fn a_shorter_pause_changes_nothing() {
    let site = Site::start(3);
    site.assert("lockctl pause k --for 7d --yes --force", 0);
    let (_, message) = site.assert("lockctl pause k --for 2h --yes", 2);
    assert!(
        message.contains("for another 6d 23h") && message.contains("resume"),
        "{message}"
    );
    assert!(site.json("inspect k", 0)["expires_in_ms"].as_u64() > Some(600_000_000));

    // A longer pause that is left on a minority does not count.
    for server in &site.fleet.servers()[1..] {
        server.command::<()>(&["PEXPIRE", "shop:k", "60000"]);
    }
    let (answer, _) = site.assert("lockctl pause k --for 2h --yes", 0);
    let left = ["k: paused for 2h", "k: paused for 1h 59m"];
    assert!(left.iter().any(|it| answer.contains(it)), "{answer}");
}

#[test]
fn both_commands_name_the_nodes_that_they_missed() {
    let site = Site::start(3);
    site.assert("$RUN --tick 1 -- true", 0);
    let [first, second, _] = site.fleet.servers() else {
        unreachable!()
    };
    for (server, has_majority) in [(first, true), (second, false)] {
        server.kill();
        let (_, message) = site.assert("lockctl resume mistyped", 69);
        assert!(!message.contains("has resumed"), "{message}");
        let pause_status = if has_majority { 0 } else { 69 };
        for (command, status) in [("pause k --for 1h --yes", pause_status), ("resume k", 69)] {
            let (_, message) = site.assert(&format!("lockctl {command}"), status);
            assert!(message.contains(&*server.name()), "{message}");
            let says_to_repeat = message.contains("once they are back");
            assert_eq!(says_to_repeat, has_majority && status == 69, "{message}");
            let missed = site.json(command, status)["failed_nodes"].to_string();
            assert_eq!(missed.contains(&*server.name()), has_majority, "{missed}");
        }
    }
}

//! `run --permits`, and the commands for operators on a key with permits.

use crate::site::{Site, assert_end};

const SHOW: &str = "echo $LOCK_KEY ${LOCK_PERMIT-none} ${LOCK_FENCE+fenced}";

#[tokio::test]
async fn each_command_has_its_own_permit_until_all_are_held() {
    let site = Site::start(1);
    let (mut holders, mut lines) = (Vec::new(), Vec::new());
    for _ in 0..3 {
        let mut holder = site.spawn("--ttl 60s --permits 3", &format!("{SHOW}; read line"));
        lines.push(holder.line().await);
        holders.push(holder);
    }
    let first = lines[0].clone();
    lines.sort();
    assert_eq!(lines, ["k 0", "k 1", "k 2"]);
    assert_eq!(site.assert("$RUN --permits 3 -- echo ran", 75).0, "");
    let mut waiter = site.spawn("--ttl 60s --permits 3 --wait 60s", SHOW);
    holders[0].close_input();
    assert_eq!(assert_end(&mut waiter, 0).await, first);
}

#[test]
fn a_nested_command_gets_no_variable_of_the_outer_lock() {
    let site = Site::start(1);
    for (outer, inner, expected) in [
        ("", "--permits 1", "l 0\n"),
        ("--permits 2", "", "l none fenced\n"),
    ] {
        let inner = format!("lockctl run --key l --ttl 60s {inner} -- sh -c '{SHOW}'");
        let line = format!("$RUN {outer} --pass-nodes -- {inner}");
        assert_eq!(site.assert(&line, 0).0, expected);
    }
}

#[test]
fn permits_are_shown_and_taken_while_permit_0_is_free() {
    let site = Site::start(1);
    let server = &site.fleet.servers()[0];
    let owner = format!("{:032} web-1", 0);
    let hold = |key| server.command::<()>(&["SET", key, &owner, "EX", "600"]);
    hold("{shop:k}:lock-permit:2");
    hold("{shop:k}:lock-permit:10");
    for lock in [
        &site.json("inspect k", 0),
        &site.json("list", 0)["locks"][0],
    ] {
        assert_eq!([&lock["key"], &lock["state"]], ["k", "free"]);
        let permits = &lock["permits"];
        assert_eq!([&permits[0]["permit"], &permits[1]["permit"]], [2, 10]);
        assert_eq!(
            [&permits[0]["state"], &permits[0]["holder"]],
            ["held", "web-1"]
        );
    }
    let (_, error) = site.assert("lockctl release k --yes", 2);
    assert!(
        error.contains("--permit 2") && error.contains("permit 0 of k is not held"),
        "{error}"
    );
    site.assert("lockctl release k --permit 2", 2);
    site.assert("lockctl release k --permit 3 --yes", 2);
    assert_eq!(site.json("release k --permit 10 --yes", 0)["done"], true);
    hold("shop:k");
    assert!(
        site.assert("lockctl release k --yes", 0)
            .1
            .contains("--permit 2")
    );
    let lock = site.json("inspect k", 0);
    let states = [&lock, &lock["permits"][0], &lock["permits"][1]].map(|it| &it["state"]);
    assert_eq!(states, ["forced", "held", "forced"]);
}

/// A user without `~{shop:*` can use plain locks, so its `inspect` must succeed.
#[test]
fn permits_that_may_not_be_read_are_unknown() {
    let fleet = lock_tests::Fleet::of([lock_tests::RedisServer::options().everything_permitted()]);
    let site = Site { fleet };
    site.assert("$RUN --wait 60s -- true", 0);
    assert_eq!(site.json("inspect k", 0)["permits"], serde_json::json!([]));
    let rule = ["ACL", "SETUSER", "default", "resetkeys", "~shop:*"];
    site.fleet.servers()[0].command::<()>(&rule);
    let lock = site.json("inspect k", 0);
    assert!(
        lock["state"] == "free" && lock["permits"].is_null(),
        "{lock}"
    );
}

#[test]
fn a_pause_is_refused_while_another_permit_is_in_use() {
    let site = Site::start(1);
    let owner = format!("{:032} web-1", 0);
    site.fleet.servers()[0].command::<()>(&["SET", "{shop:k}:lock-permit:2", &owner, "EX", "600"]);
    let (_, error) = site.assert("lockctl pause k --for 2h --yes", 2);
    assert!(error.contains("is a semaphore"), "{error}");
    assert_eq!(site.json("inspect k", 0)["state"], "free");
    site.assert("lockctl pause k --for 2h --yes --force", 0);
}

//! The example `quickstart` updates each order once.

use lock_tests::Fleet;
use lock_tests::processes::{Peer, example, run_example};
use std::process::Command;

/// The example that the README's first command starts.
fn first_command() -> Command {
    let mut lines = include_str!("../../../README.md").lines();
    let arguments = lines.find_map(|line| line.strip_prefix("cargo run "));
    let arguments = arguments.unwrap().split('#').next().unwrap();
    example(
        arguments
            .trim()
            .strip_prefix("-p lock-examples --example ")
            .unwrap(),
    )
}

#[tokio::test]
async fn the_first_command_of_the_readme_uses_redis_if_lock_nodes_is_set() {
    let (fleet, mut command) = (Fleet::start(1), first_command());
    let locks = fleet.patient_manager().await;
    let _held = locks.lock("order:2").acquire().await.unwrap();
    command
        .env("LOCK_NODES", fleet.lock_nodes())
        .env("LOCK_ACCEPT", "no-prefix");
    command.env("LOCK_NODE_TIMEOUT_MS", "5000");
    let (status, lines) = Peer::start(command).finish().await;
    assert!(status.success(), "{lines:?}");
    assert!(lines[3].starts_with("lock `order:2` is busy"), "{lines:?}");
}

#[tokio::test]
async fn the_first_command_of_the_readme_updates_each_order_once_and_exits() {
    let mut command = first_command();
    command.env_remove("LOCK_NODES");
    let (status, lines) = Peer::start(command).finish().await;
    assert_eq!(status.code(), Some(0));
    let [_description, first, second, other] = &lines[..] else {
        panic!("not four lines: {lines:?}");
    };
    let updated = "order 1 is updated";
    let rejected = match (first == updated, second == updated) {
        (true, false) => second,
        (false, true) => first,
        _ => panic!("order 1 was not updated exactly once: {lines:?}"),
    };
    assert!(rejected.starts_with("lock `order:1` is busy"), "{lines:?}");
    assert_eq!(other, "order 2 is updated");

    for line in &lines {
        let without_times = line.split(" (waited").next().unwrap();
        assert!(include_str!("../../../README.md").contains(without_times));
    }
}

#[tokio::test]
async fn quickstart_has_a_help_text() {
    let (code, output) = run_example("quickstart", None, &["--help"]).await;
    assert_eq!(code, Some(0));
    assert!(output.contains("LOCK_NODES"), "{output}");
}

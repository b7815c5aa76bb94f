//! The example `lock`: its output, its effect and its exit codes. The tests of lockctl cover what both share.

use lock_runtime::{LockError, LockManager};
use lock_tests::processes::{assert_example_output, assert_example_with_output, run_example};
use lock_tests::{DEADLINE, Fleet, eventually};
use std::time::Duration;

/// The lock is renewed every two seconds.
const TTL: Duration = Duration::from_secs(6);

const PREFIX: &str = "shop:";

async fn assert_lock(
    nodes: &str,
    arguments: &[&str],
    code: i32,
    is_expected: impl Fn(&str) -> bool,
) {
    assert_example_output("lock", nodes, arguments, code, is_expected).await;
}

async fn service(fleet: &Fleet) -> LockManager {
    fleet.bootstrap().await;
    let locks = fleet.builder().prefix(PREFIX).holder_label("web-1 pid 7");
    let locks = locks.build().unwrap();
    lock_tests::ready(&locks).await;
    locks
}

/// Whether the line of each node contains this text.
fn is_on_all_nodes(fleet: &Fleet, output: &str, text: &str) -> bool {
    fleet.servers().iter().all(|server| {
        let mut lines = output.lines().filter(|line| line.contains(&server.name()));
        lines.any(|line| line.contains(text))
    })
}

#[tokio::test]
async fn inspect_shows_the_holder_and_release_takes_the_lock() {
    let fleet = Fleet::start(3);
    let (nodes, locks) = (fleet.lock_nodes(), service(&fleet).await);
    let request = locks.lock("order:1").ttl(TTL);
    let (started, has_started) = tokio::sync::oneshot::channel();
    let holder = tokio::spawn(request.run(|_| async {
        started.send(()).expect("the test waits for this");
        std::future::pending::<()>().await;
    }));
    has_started.await.expect("the function runs");
    eventually(DEADLINE, "all nodes have the lock", || {
        fleet.nodes_with("shop:order:1") == 3
    })
    .await;

    let inspect = ["inspect", "order:1", "--prefix", PREFIX];
    assert_lock(&nodes, &inspect, 0, |output| {
        output.starts_with("order:1: held by ") && is_on_all_nodes(&fleet, output, "web-1 pid 7")
    })
    .await;
    assert_lock(&nodes, &["inspect", "order:1"], 0, |output| {
        output.starts_with("order:1: free")
            && is_on_all_nodes(&fleet, output, "not held")
            && output.contains("key in Redis: \"order:1\"")
    })
    .await;
    // The option `--prefix` overrides the variable.
    let variables = [("LOCK_NODES", &*nodes), ("LOCK_PREFIX", PREFIX)];
    for (prefix, status, key) in [
        (&[][..], "order:1: held by ", "shop:order:1"),
        (&["--prefix", ""], "order:1: free", "order:1"),
    ] {
        let arguments = [&["inspect", "order:1"], prefix].concat();
        assert_example_with_output("lock", &variables, &arguments, 0, |output| {
            let key = format!("key in Redis: {key:?}");
            output.starts_with(status) && output.contains(&key)
        })
        .await;
    }

    let release = ["release", "order:1", "--prefix", PREFIX, "--yes"];
    assert_lock(&nodes, &release, 0, |output| {
        output.contains("order:1: taken from its holder, free within ")
            && is_on_all_nodes(&fleet, output, "web-1 pid 7")
    })
    .await;
    let result = tokio::time::timeout(DEADLINE, holder).await;
    let result = result.expect("the function was stopped");
    let result = result.expect("the function did not panic");
    assert!(matches!(result, Err(LockError::Lost { .. })), "{result:?}");
    assert_lock(&nodes, &inspect, 0, |output| {
        output.starts_with("order:1: free")
    })
    .await;
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn the_exit_code_is_1_if_too_few_nodes_answer() {
    let fleet = Fleet::start(3);
    let (nodes, _locks) = (fleet.lock_nodes(), service(&fleet).await);
    for server in &fleet.servers()[1..] {
        server.kill();
    }
    assert_lock(&nodes, &["inspect", "order:1"], 1, |output| {
        output.starts_with("order:1: unknown")
    })
    .await;
    assert_lock(&nodes, &["release", "order:1", "--yes"], 1, |output| {
        output.contains("order:1: not released, because too few nodes answered")
    })
    .await;
}

#[tokio::test]
async fn the_exit_code_is_2_if_the_arguments_are_invalid() {
    let in_memory = Some("memory()");
    for (nodes, arguments) in [
        (None, &["inspect", "k"][..]),
        (Some(""), &["inspect", "k"]),
        (Some("http://127.0.0.1:1"), &["inspect", "k"]),
        (in_memory, &[]),
        (in_memory, &["inspect"]),
        (in_memory, &["look", "k"]),
        (in_memory, &["inspect", "k", "l"]),
        (in_memory, &["inspect", "k", "--yes"]),
        (in_memory, &["inspect", "k", "--unknown"]),
        (in_memory, &["inspect", "k", "--max-ttl", "a while"]),
        (in_memory, &["inspect", "lock-runtime:votes"]),
        (in_memory, &["release", " ", "--yes"]),
    ] {
        let (code, output) = run_example("lock", nodes, arguments).await;
        assert_eq!((code, &*output), (Some(2), ""), "{nodes:?} {arguments:?}");
    }
    let (code, output) = run_example("lock", in_memory, &["release", "k"]).await;
    assert_eq!(code, Some(2));
    assert!(output.starts_with("k: free"), "{output}");
    let (code, output) = run_example("lock", None, &["--help"]).await;
    assert_eq!(code, Some(0));
    assert!(output.contains("LOCK_NODES"), "{output}");
}

#[tokio::test]
async fn rerun_shows_the_last_run_and_lets_a_job_run_again() {
    let fleet = Fleet::start(3);
    let (nodes, locks) = (fleet.lock_nodes(), service(&fleet).await);
    let run = || locks.lock("report").ttl(TTL).tick(1).run(|_| async {});
    run().await.expect("a new tick");
    let command = ["rerun", "report", "--prefix", PREFIX];
    assert_lock(&nodes, &command, 2, |output| {
        output.contains("last run: succeeded ") && output.contains("web-1 pid 7")
    })
    .await;
    let command = ["rerun", "report", "--prefix", PREFIX, "--yes"];
    assert_lock(&nodes, &command, 0, |output| {
        output.contains("report: runs again at the next call")
    })
    .await;
    run().await.expect("its last run was cleared");
    for server in &fleet.servers()[1..] {
        server.kill();
    }
    assert_lock(&nodes, &command, 1, |_| true).await;
}

#[tokio::test]
async fn clear_result_lets_a_function_run_again_only_with_yes() {
    let fleet = Fleet::start(3);
    let (nodes, locks) = (fleet.lock_nodes(), service(&fleet).await);
    let runs = async || {
        let lock = locks
            .lock("pay")
            .ttl(TTL)
            .wait(DEADLINE)
            .remember(100 * TTL);
        let paid = lock.run(|_| async { Ok::<_, ()>("secret".to_owned()) });
        paid.await.unwrap().unwrap().is_fresh
    };
    assert!(runs().await);
    let command = ["clear-result", "pay", "--prefix", PREFIX, "--yes"];
    assert_lock(&nodes, &command[..4], 2, |output| {
        output.contains("stored result: 8 bytes") && !output.contains("secret")
    })
    .await;
    assert!(!runs().await);
    assert_lock(&nodes, &command, 0, |output| {
        output.contains("pay: runs again")
    })
    .await;
    assert!(runs().await);
    for server in fleet.servers() {
        let _: String = server.command(&["SET", "{shop:pay}:lock-result", "damaged"]);
    }
    assert_lock(&nodes, &command, 0, |_| true).await;
    assert!(runs().await);
    for server in &fleet.servers()[1..] {
        server.kill();
    }
    assert_lock(&nodes, &command, 1, |_| true).await;
}

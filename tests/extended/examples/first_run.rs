//! Each example for newcomers runs without a server and says so, and runs on Redis without a warning.

use futures_util::future::join_all;
use lock_tests::Fleet;
use lock_tests::http::ask;
use lock_tests::processes::{Peer, example};

/// Each example, and a part of the line that shows that it has done its work.
const EXAMPLES: [(&str, &str); 9] = [
    ("quickstart", "order 2 is updated"),
    ("flash_sale", "curl"),
    ("periodic", "sends the report"),
    ("cron_job", "sends the reminders"),
    ("debit", "another purchase"),
    ("leader", "B takes over"),
    ("semaphore", "export 8"),
    ("fencing", "first holder"),
    ("cron", " ran"),
];

/// Returns the example's standard output and standard error.
async fn run(name: &str, done: &str, nodes: Option<String>) -> (String, String) {
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut command = example(name);
    command.env_clear().stderr(log.reopen().unwrap());
    command.envs([("LISTEN", "127.0.0.1:0"), ("LOCK_NODE_TIMEOUT_MS", "5000")]);
    command.envs(
        nodes
            .into_iter()
            .flat_map(|nodes| [("LOCK_NODES", nodes), ("LOCK_PREFIX", "shop:".into())]),
    );
    let mut process = Peer::start(command);

    let mut output = String::new();
    while !output.contains(done) {
        output += &(process.line().await + "\n");
    }
    if let Some((_, url)) = output.split_once("http://") {
        let (address, _) = url.split_once('/').unwrap();
        for route in ["POST /buy/1", "GET /metrics"] {
            assert_eq!(ask(address, route, "").await.status, 200);
        }
    }
    if !["quickstart", "debit", "leader", "semaphore", "fencing"].contains(&name) {
        process.terminate();
    }
    let (status, rest) = process.finish().await;
    assert!(status.success(), "{name}: {status}");
    (
        output + &rest.join("\n"),
        std::fs::read_to_string(log).unwrap(),
    )
}

#[tokio::test]
async fn without_redis_each_says_that_its_locks_are_local() {
    join_all(EXAMPLES.map(async |(name, done)| {
        let (_, errors) = run(name, done, None).await;
        assert!(errors.contains("only in this process"), "{name}: {errors}");
    }))
    .await;
}

#[tokio::test]
async fn on_redis_none_warns() {
    let fleet = Fleet::start(1);
    for (name, done) in EXAMPLES {
        let (output, errors) = run(name, done, Some(fleet.lock_nodes())).await;
        let log = output + &errors;
        for warning in ["WARN", "ERROR", "only in this process"] {
            assert!(!log.contains(warning), "{name}: {log}");
        }
    }
}

#[tokio::test]
async fn the_debit_is_not_repeated_by_its_retry() {
    let (output, _) = run("debit", "another purchase", None).await;
    let expected = [
        "a purchase: Ok(()), balance=400",
        "its retry: Ok(()), balance=400",
        "another purchase: Err(LowBalance), balance=400",
    ];
    assert!(output.lines().eq(expected), "{output}");
}

#[tokio::test]
async fn the_standby_takes_over_only_after_the_leader_has_stopped() {
    let (output, _) = run("leader", "B takes over", None).await;
    let steps = output
        .lines()
        .filter_map(|line| line.strip_prefix("replica "));
    let expected = ["A takes over", "A shuts down", "B takes over"];
    assert!(steps.eq(expected), "{output}");
}

#[tokio::test]
async fn the_semaphore_runs_all_exports_but_at_most_three_at_once() {
    let (output, _) = run("semaphore", "export 8", None).await;
    let is_within_limit = |line: &&str| (1..=3).any(|it| line.ends_with(&format!(" {it} running")));
    assert_eq!(
        output.lines().filter(is_within_limit).count(),
        8,
        "{output}"
    );
}

#[tokio::test]
async fn the_fencing_token_rejects_only_the_late_write() {
    let (output, _) = run("fencing", "first holder", None).await;
    assert!(
        output.contains("second holder's write is accepted"),
        "{output}"
    );
    assert!(
        output.contains("first holder's write is rejected"),
        "{output}"
    );
}

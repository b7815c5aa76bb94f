//! The flags and the exit codes of the example `lock`. The tests of lockctl cover what both share.

use lock_runtime::LockError;
use lock_tests::processes::{assert_example_with_output, run_example};
use lock_tests::{DEADLINE, Fleet};

#[tokio::test]
async fn each_command_acts_only_with_yes_and_exits_with_1_in_an_outage() {
    let fleet = Fleet::start(1);
    let locks = fleet.builder().node_timeout(DEADLINE / 3);
    let locks = locks.prefix("shop:").build().unwrap();
    let lock = |key| locks.lock(key).ttl(4 * DEADLINE).wait(DEADLINE);
    let _held = lock("held").acquire().await.unwrap();
    let job = || lock("job").tick(1).run(|_| async {});
    let pay = || {
        lock("pay")
            .remember(40 * DEADLINE)
            .run(|_| async { Ok::<_, LockError>("secret".to_owned()) })
    };
    job().await.unwrap();
    pay().await.unwrap().unwrap();
    let nodes = fleet.lock_nodes();
    let check = async |line: &str, code, text| {
        let variables = [("LOCK_NODES", &*nodes), ("LOCK_PREFIX", "shop:")];
        let arguments: Vec<_> = line.split(' ').collect();
        let is_expected = |output: &str| output.contains(text) && !output.contains("secret");
        assert_example_with_output("lock", &variables, &arguments, code, is_expected).await;
    };
    check("inspect held", 0, "held: held by ").await;
    check("inspect held --prefix other:", 0, "held: free").await;
    check("release held --yes", 0, "taken from its holder").await;
    check("rerun job", 2, "last run: succeeded ").await;
    check("clear-result pay", 2, "stored result: 8 bytes").await;
    assert!(job().await.is_err() && !pay().await.unwrap().unwrap().is_fresh);
    check("rerun job --yes", 0, "runs again").await;
    check("clear-result pay --yes", 0, "runs again").await;
    assert!(job().await.is_ok() && pay().await.unwrap().unwrap().is_fresh);
    fleet.servers()[0].kill();
    check("inspect held", 1, "held: unknown").await;
    for line in [
        "release held --yes",
        "rerun job --yes",
        "clear-result pay --yes",
    ] {
        check(line, 1, "").await;
    }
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

//! The example `quickstart` updates each order once.

use lock_tests::processes::{Peer, example, run_example};

#[tokio::test]
async fn quickstart_updates_each_order_once() {
    let mut command = example("quickstart");
    command.env_remove("LOCK_NODES");
    let (status, lines) = Peer::start(command).finish().await;
    assert_eq!(status.code(), Some(0));
    let [first, second, other] = &lines[..] else {
        panic!("not three lines: {lines:?}");
    };
    let updated = "order 1 is updated";
    let rejected = match (first == updated, second == updated) {
        (true, false) => second,
        (false, true) => first,
        _ => panic!("order 1 was not updated exactly once: {lines:?}"),
    };
    assert!(rejected.starts_with("lock `order:1` is busy"), "{lines:?}");
    assert_eq!(other, "order 2 is updated");
}

#[tokio::test]
async fn quickstart_has_a_help_text() {
    let (code, output) = run_example("quickstart", None, &["--help"]).await;
    assert_eq!(code, Some(0));
    assert!(output.contains("LOCK_NODES"), "{output}");
}

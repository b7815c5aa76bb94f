//! The statuses and the output of the commands for operators.

use crate::site::Site;
use lock_runtime::LockError;
use lock_tests::DEADLINE;

#[tokio::test]
async fn a_holder_has_a_name_and_release_needs_yes() {
    let site = Site::start(1);
    let mut holder = site.hold("--ttl 60s").await;
    holder.pause();
    let host = site.assert("uname -n", 0).0;
    assert_eq!(site.json("release k", 2)["done"], false);
    let lock = site.json("inspect k", 0);
    assert_eq!(
        lock["holder"],
        format!("{} pid {}", host.trim(), holder.pid())
    );
    assert_eq!([&lock["state"], &lock["redis_key"]], ["held", "shop:k"]);
    assert_eq!(site.json("release k --yes", 0)["done"], true);
    assert_eq!(site.json("list", 0)["locks"][0]["state"], "forced");
}

#[tokio::test]
async fn rerun_needs_yes_and_a_job_that_is_not_running() {
    let site = Site::start(1);
    site.assert("lockctl release k --yes", 2);
    site.assert("lockctl rerun k --yes", 2);
    site.assert("lockctl clear-result k --yes", 2);
    site.assert("LOCK_HOLDER=web-1 $RUN --tick 7 -- true", 0);
    assert_eq!(site.json("rerun k", 2)["last_run"]["holder"], "web-1");
    assert_eq!(site.json("rerun k --yes", 0)["last_run"]["tick"], 7);
    assert_eq!(site.assert("$RUN --tick 7 -- echo ran", 0).0, "ran\n");
    let _job = site.hold("--ttl 60s --tick 8").await;
    site.assert("lockctl rerun k --yes", 75);
}

#[test]
fn an_unreadable_record_blocks_its_job_until_rerun() {
    let site = Site::start(1);
    site.fleet.servers()[0].command::<()>(&["SET", "{shop:k}:lock-record", "1 2 x", "EX", "600"]);
    let (output, error) = site.assert("$RUN --tick 7 -- echo ran", 65);
    assert_eq!(output, "");
    assert!(error.contains("unreadable record"), "{error}");
    site.assert("lockctl rerun k --yes", 0);
    assert_eq!(site.assert("$RUN --tick 7 -- echo ran", 0).0, "ran\n");
}

#[tokio::test]
async fn a_stored_result_is_never_printed_and_clearing_it_needs_yes() {
    let site = Site::start(1);
    let builder = site.fleet.builder().node_timeout(DEADLINE / 3);
    let locks = builder.prefix("shop:").build().unwrap();
    let is_fresh = async || {
        let lock = locks.lock("pay").wait(DEADLINE).remember(40 * DEADLINE);
        let paid = lock.run(|_| async { Ok::<_, LockError>("secret".to_owned()) });
        paid.await.unwrap().unwrap().is_fresh
    };
    assert!(is_fresh().await);

    let (output, _) = site.assert("lockctl clear-result pay", 2);
    assert!(output.contains("stored result: 8 bytes"), "{output}");
    assert!(!output.contains("secret"), "{output}");
    assert!(!is_fresh().await);

    let (output, _) = site.assert("lockctl clear-result pay --yes", 0);
    assert!(output.contains("runs again"), "{output}");
    assert!(is_fresh().await);
}

#[test]
fn a_key_in_doubt_is_listed_and_cleared() {
    let site = Site::start(1);
    let mark = ["SET", "{shop:k}:lock-doubt", "1 7 7200000", "EX", "3600"];
    let _: String = site.fleet.servers()[0].command(&mark);
    let doubt = &site.json("list", 0)["locks"][0]["doubt"];
    assert!(doubt["age_ms"].as_u64().unwrap() >= 3_600_000, "{doubt}");
    assert_eq!(site.json("clear-result k --yes", 0)["done"], true);
    assert!(site.json("inspect k", 0)["doubt"].is_null());
}

#[test]
fn each_command_warns_about_a_key_with_invisible_characters() {
    let site = Site::start(1);
    for (command, status) in [
        ("inspect", 0),
        ("inspect --json", 0),
        ("list", 0),
        ("release --yes", 2),
        ("rerun --yes", 2),
        ("rerun --now", 2),
        ("clear-result --yes", 2),
    ] {
        for (key, warnings) in [("k ", 1), ("k\r", 1), ("a k", 0)] {
            let (_, error) = site.assert(&format!("lockctl {command} '{key}'"), status);
            let found = error.matches("invisible characters").count();
            assert_eq!(found, warnings, "{command} {key:?}: {error}");
        }
    }
}

#[test]
fn inspect_says_if_nothing_is_stored_and_mentions_a_doubled_prefix() {
    let site = Site::start(1);
    site.assert("$RUN --tick 1 -- true", 0);
    for (key, expected) in [
        ("k", [false; 2]),
        ("j", [true, false]),
        ("shop:k", [true; 2]),
    ] {
        let (output, _) = site.assert(&format!("lockctl inspect {key}"), 0);
        let found = ["Nothing is stored", "the prefix"].map(|it| output.contains(it));
        assert_eq!(found, expected, "{output}");
    }
}

//! `pause --all` and `resume --all`.

use lock_tests::{DEADLINE, eventually};

use crate::site::{Site, assert_status};

const ODD_KEY: &str = "-a b `false` $HOME; 'x' \"y\" \\ *\nz";

/// Runs the command that the manual prints, and returns its output.
#[track_caller]
fn pause(site: &Site) -> String {
    let page = include_str!("../../../docs/operations/jobs.md");
    let command = &page[page.find("lockctl pause --all --for").unwrap()..];
    site.assert(command.lines().next().unwrap(), 0).0
}

/// Runs the last line of an output.
#[track_caller]
fn resume(site: &Site, output: &str, status: i32) {
    let mut command = site.shell(r#"bash -c "$SCRIPT""#);
    command.env("SCRIPT", output.lines().last().unwrap());
    assert_status(command, status);
}

/// Has a job that has not been due yet, two that have run, and one that is paused for its own reason.
async fn with_jobs(nodes: usize) -> Site {
    let site = Site::start(nodes);
    for key in ["harmful", "report", ODD_KEY] {
        let mut command = site.shell(r#"lockctl run --key="$KEY" --tick 1 -- true"#);
        command.env("KEY", key);
        assert_status(command, 0);
    }
    site.assert("lockctl pause harmful --for 1h --yes", 0);

    let _replica = site.spawn("--cron '0 0 29 2 *' --catch-up 1s --repeat", "true");
    eventually(DEADLINE, "it is known", || {
        site.json("inspect k", 0)["scheduled"] == true
    })
    .await;
    site
}

/// Returns the keys whose pause has not been resumed.
fn paused(site: &Site) -> Vec<String> {
    let locks = site.json("list", 0)["locks"].take();
    let locks = locks.as_array().unwrap().iter();
    let paused = locks.filter(|lock| lock["expires_in_ms"].as_u64() > Some(60_000));
    paused
        .map(|lock| lock["key"].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test]
async fn a_maintenance_leaves_the_earlier_pauses() {
    let site = with_jobs(1).await;
    let mut command = site.shell(r#"lockctl pause --for 9h --yes -- "$KEY""#);
    command.env("KEY", ODD_KEY);
    assert_status(command, 0);
    let (keys, _) = site.assert("lockctl pause --all --for 2h", 2);
    assert_eq!(keys.lines().count(), 4, "{keys}");
    assert_eq!(paused(&site), [ODD_KEY, "harmful"]);

    // The second maintenance begins while the resumed keys are still paused.
    for _ in 0..2 {
        let output = pause(&site);
        let end = output.lines().last().unwrap();
        assert!(output.find(end) < output.find("paused 4 of 4"), "{output}");
        assert!(output.contains("an earlier `pause --all`"), "{output}");
        assert_eq!(paused(&site), [ODD_KEY, "harmful", "k", "report"]);

        resume(&site, &output, 0);
        assert_eq!(paused(&site), [ODD_KEY, "harmful"]);
    }
    let locks = site.json("list", 0)["locks"].take();
    let hours = [0, 1].map(|it| locks[it]["expires_in_ms"].as_u64().unwrap() / 3_600_000);
    assert_eq!(hours, [8, 1]);
}

#[tokio::test]
async fn a_truncated_list_or_an_unknown_exception_changes_nothing() {
    let site = with_jobs(1).await;
    site.assert("lockctl pause --all --for 2h --yes --limit 2", 2);
    site.assert("lockctl resume --all --yes --limit 2", 2);
    site.assert("lockctl resume --all --yes --except harmfull", 2);
    assert_eq!(site.assert("lockctl resume --all", 2).0, "harmful\n");
    site.assert("lockctl pause --all --for 40d --yes", 64);
    site.assert("lockctl resume report --all --yes", 64);
    assert_eq!(paused(&site), ["harmful"]);
}

#[tokio::test]
async fn a_leader_is_paused_and_another_held_lock_is_named() {
    let site = Site::start(1);
    let announced = "1 @announced leader 7 outbox\t";
    site.fleet.servers()[0].command::<()>(&["SET", "{shop:relay}:lock-runs", announced]);
    let _holder = site.hold("--ttl 60s").await;

    let output = pause(&site);
    assert!(output.contains("still held: k\n"), "{output}");
    assert_eq!(paused(&site), ["relay"]);
    let relay = site.json("inspect relay", 0);
    assert_eq!([&relay["leader"], &relay["job"]], [true, false]);
    assert_eq!(relay["name"], "outbox");
}

#[tokio::test]
async fn outer_jobs_are_paused_first_and_resumed_last() {
    let site = with_jobs(1).await;
    let server = &site.fleet.servers()[0];
    server.set_config("slowlog-max-len", "10000");
    server.set_config("slowlog-log-slower-than", "0");
    // Newest first, and without repetitions.
    let changed_keys = || {
        let log: Vec<(u64, u64, u64, Vec<String>, String, String)> =
            server.command(&["SLOWLOG", "GET", "10000"]);
        server.command::<()>(&["SLOWLOG", "RESET"]);
        let writes = log.into_iter().map(|it| it.3);
        let writes = writes.filter(|it| ["SET", "PEXPIRE"].contains(&&*it[0]));
        let mut keys: Vec<_> = writes.map(|it| it[1].clone()).collect();
        keys.retain(|key| ["shop:k", "shop:report"].contains(&&**key));
        keys.dedup();
        keys
    };

    let output = pause(&site);
    assert_eq!(changed_keys(), ["shop:report", "shop:k"]);
    resume(&site, &output, 0);
    assert_eq!(changed_keys(), ["shop:k", "shop:report"]);
}

#[tokio::test]
async fn all_jobs_resume_although_a_node_is_down() {
    let site = with_jobs(3).await;
    let output = pause(&site);
    site.fleet.servers()[0].kill();
    resume(&site, &output, 69);
    assert_eq!(paused(&site), ["harmful"]);
}

#[test]
fn resuming_fails_while_a_node_may_still_have_pauses() {
    let site = Site::start(3);
    site.assert("lockctl resume --all --yes", 0);
    let server = &site.fleet.servers()[0];
    server.kill();
    let (_, error) = site.assert("lockctl resume --all --yes", 69);
    assert!(error.contains(&server.port().to_string()), "{error}");
}

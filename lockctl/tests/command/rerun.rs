//! `rerun --now`.

use std::assert_matches;

use crate::site::Site;

#[tokio::test]
async fn it_starts_a_job_long_after_its_due_time() {
    let site = Site::start(3);
    site.assert("lockctl run --key other --ttl 60s -- true", 0);
    site.assert("LOCK_NODES='memory()' lockctl rerun k --now --yes", 64);
    site.assert("lockctl rerun k --now", 2);
    assert!(site.json("inspect k", 0)["run_requested_ms"].is_null());
    let (answer, _) = site.assert("lockctl rerun k --now --yes --force", 0);
    assert!(
        answer.contains("If a replica") && answer.contains("lockctl inspect"),
        "{answer}"
    );
    assert!(
        site.assert("lockctl inspect k", 0)
            .0
            .contains("run requested")
    );
    let listed = site.json("list", 0)["locks"].take();
    assert_eq!(
        (listed.as_array().unwrap().len(), &listed[0]["key"]),
        (1, &"k".into())
    );

    let mut replica = site.spawn(
        "--ttl 60s --cron '0 0 29 2 *' --catch-up 1s --repeat",
        "echo runs",
    );
    while replica.line().await != "runs" {}
    lock_tests::eventually(lock_tests::DEADLINE, "the request ends", || {
        site.json("inspect k", 0)["run_requested_ms"].is_null()
    })
    .await;
    let (_, message) = site.assert("lockctl rerun k --now --yes", 2);
    assert!(message.contains("which is its last due time"), "{message}");
}

#[tokio::test]
async fn it_accepts_a_job_whose_schedule_has_become_shorter() {
    let site = Site::start(3);
    site.assert("$RUN --cron '0 0 29 2 *' --catch-up 1500d -- true", 0);
    site.assert("lockctl rerun k --now --yes", 2);
    let hour = (std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() / 3600 + 12) % 24;
    let mut replica = site.spawn(
        &format!("--ttl 60s --cron '0 {hour} * * *' --repeat"),
        "echo runs",
    );
    lock_tests::eventually(lock_tests::DEADLINE, "the request is accepted", || {
        site.shell("lockctl rerun k --now --yes")
            .output()
            .unwrap()
            .status
            .success()
    })
    .await;
    // The first replica only looks for a request every 25 seconds.
    replica.kill();
    let mut replica = site.spawn(
        &format!("--ttl 60s --cron '0 {hour} * * *' --repeat"),
        "echo runs",
    );
    while replica.line().await != "runs" {}
}

#[tokio::test]
async fn it_refuses_a_job_that_would_not_take_the_request() {
    let site = Site::start(1);
    let _replica = site.spawn("--every 1h --repeat", "false");
    lock_tests::eventually(lock_tests::DEADLINE, "it is announced", || {
        site.json("inspect k", 0)["schedule"] == "every 1h"
    })
    .await;
    let run = format!("1 @after -\n1 {:032} - - 7 5 failed web", 1);
    site.fleet.servers()[0].command::<()>(&["SET", "{shop:inner}:lock-runs", &run, "EX", "999"]);

    for (key, reason) in [("k", "has `every`"), ("inner", "the outer job's key")] {
        let (_, error) = site.assert(&format!("lockctl rerun {key} --now --yes"), 2);
        assert!(error.contains(reason), "{error}");
        assert!(site.json(&format!("inspect {key}"), 0)["run_requested_ms"].is_null());
    }
    site.assert("lockctl rerun inner --now --yes --force", 0);
}

#[test]
fn each_command_of_the_runbook_works_without_a_prefix() {
    let site = crate::database::site();
    let runbook = include_str!("../../../deploy/runbook.md");
    let in_pod = runbook.split("deploy/lockctl -- ").skip(1);
    let jobs = include_str!("../../../docs/operations/jobs.md").lines();
    let commands: Vec<_> = in_pod
        .chain(jobs.filter(|line| line.starts_with("lockctl ")))
        .collect();
    assert!(commands.len() >= 8, "{commands:?}");
    for command in commands
        .iter()
        .map(|rest| rest.split(['`', '\n']).next().unwrap())
    {
        let command = command.replace("sleep 7200", "sleep 0");
        // Without a prefix, `--all` would also take the keys of other programs.
        if command.contains(" --all") {
            site.assert(&format!("LOCK_PREFIX= LOCK_ACCEPT=no-prefix {command}"), 64);
            continue;
        }
        let output = site
            .shell(&format!("LOCK_PREFIX= LOCK_ACCEPT=no-prefix {command}"))
            .output()
            .unwrap();
        assert_matches!(output.status.code(), Some(0..=2), "{command}: {output:?}");
    }
}

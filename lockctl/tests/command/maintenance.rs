//! The runbook's loops that pause all jobs, and resume only those.

use std::path::Path;

use lock_tests::{DEADLINE, eventually};

use crate::site::{Site, assert_status};

const PAUSE: usize = 0;
const RESUME: usize = 1;

/// The shell code that runs the command which `kubectl exec` was given.
const EXEC: &str = r#""$@""#;

const ODD_KEY: &str = "-a b `false` $HOME; 'x' \"y\" \\ *\nz";

/// Runs a printed loop with a `kubectl` that starts its command on this machine, with `exec`.
#[track_caller]
fn run(site: &Site, folder: &Path, which: usize, exec: &str, status: i32) -> String {
    let runbook = include_str!("../../../deploy/runbook.md");
    let (_, section) = runbook.split_once("## Pause all jobs").unwrap();
    let (script, _) = section
        .split("```sh\n")
        .nth(which + 1)
        .unwrap()
        .split_once("```")
        .unwrap();

    let mut command = site.shell(r#"bash -c "$SCRIPT""#);
    command.env(
        "SCRIPT",
        format!("kubectl() {{ shift 5; {exec}; }}\n{script}"),
    );
    command.current_dir(folder);
    assert_status(command, status).0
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
async fn the_loops_leave_an_earlier_pause_and_can_be_repeated_after_a_fault() {
    let disconnect = format!("{EXEC}; return 1");
    for fault in [&*disconnect, "exit 1", "return 69"] {
        let (site, folder) = (with_jobs(1).await, tempfile::tempdir().unwrap());
        let faulty = format!("if [[ $* == *report ]]; then {fault}; else {EXEC}; fi");
        let status = if fault == "return 69" { 69 } else { 1 };

        run(&site, folder.path(), PAUSE, &faulty, status);
        run(&site, folder.path(), PAUSE, EXEC, 0);
        assert_eq!(paused(&site), [ODD_KEY, "harmful", "k", "report"]);

        run(&site, folder.path(), RESUME, &faulty, 1);
        run(&site, folder.path(), RESUME, EXEC, 0);
        assert_eq!(paused(&site), ["harmful"]);
        assert_eq!(folder.path().read_dir().unwrap().count(), 0);

        // The next maintenance begins while the resumed keys are still paused.
        let output = run(&site, folder.path(), PAUSE, EXEC, 0);
        assert!(
            output.starts_with("skipped \"harmful\", whose pause ends in 5"),
            "{output}"
        );
        assert_eq!(paused(&site).len(), 4);
    }
}

#[tokio::test]
async fn all_jobs_resume_although_a_node_is_down() {
    let (site, folder) = (with_jobs(3).await, tempfile::tempdir().unwrap());
    run(&site, folder.path(), PAUSE, EXEC, 0);
    site.fleet.servers()[0].kill();
    run(&site, folder.path(), RESUME, EXEC, 1);
    assert_eq!(paused(&site), ["harmful"]);
    assert!(folder.path().join("paused-jobs").exists());
}

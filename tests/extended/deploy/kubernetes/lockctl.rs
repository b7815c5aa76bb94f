//! `lockctl` in the pods of the manifests: the commands of the runbook, and the `CronJob`.

use super::node::{Node, PASSWORD, SECRETS, lock_nodes, manager};
use super::pod::Pod;
use super::render::{Rendered, documented_overlay};
use super::rules::values::{list, number, text};
use crate::operators::{parse_yaml, read, repository, run_with_input};
use lock_runtime::{LockError, distributed_lock, install};
use lock_tests::{DEADLINE, RedisServer, ready};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

/// Gives a command of a pod the local addresses of the nodes.
fn connected(mut command: Command, pod: &Pod, container: &str, nodes: &[Node]) -> Command {
    command.env("LOCK_NODES", lock_nodes(pod, container, nodes));
    command.env("LOCK_NODE_TIMEOUT_MS", "4000");
    command
}

/// Runs the part of a line after `kubectl exec` in its pod, and returns the output.
fn exec(line: &str, rendered: &Rendered, nodes: &[Node]) -> String {
    let (line, filter) = line.split_once(" | ").unwrap_or((line, "cat"));
    let (target, words) = line.split_once(" -- ").expect(line);
    let split = format!("printf '%s\\n' {words}");
    let words = run_with_input(Command::new("sh").args(["-c", &split]), "");
    let words: Value = words.lines().collect();
    let output = if let Some(name) = target.strip_prefix("deploy/") {
        let pod = Pod::new(rendered, rendered.get("Deployment", name), 0, SECRETS).with_lockctl();
        run_with_input(
            &mut connected(pod.command(name, &words), &pod, name, nodes),
            "",
        )
    } else {
        assert_eq!(target, "lock-redis-3 -c redis");
        run_with_input(&mut nodes[3].pod.command("redis", &words), "")
    };
    // `redis-cli` succeeds even if the server returns an error.
    assert!(
        !output.starts_with("NO") && !output.starts_with("ERR"),
        "{line}: {output}"
    );
    run_with_input(Command::new("sh").args(["-c", filter]), &output)
}

#[distributed_lock(key = "checkout:7:a1", ttl = "30s", wait = "20s", remember = "1h", request = ())]
async fn checkout(receipt: u32) -> Result<u32, LockError> {
    Ok(receipt)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn every_command_of_the_runbook_works_in_its_pod() {
    lock_tests::require_own_process();
    let rendered = Rendered::of("overlays/production");
    let nodes = Node::start_all(&rendered);
    let locks = manager(&rendered, &nodes)
        .node_timeout(Duration::from_secs(5))
        .build()
        .expect("the configuration is valid");
    ready(&locks).await;
    install(locks.clone()).expect("no manager is installed");
    assert_eq!(checkout(1).await.expect("the lock is free"), 1);
    let held = locks.lock("order:1").ttl(DEADLINE).wait(DEADLINE).acquire();
    let _held = held.await.expect("the lock is free");
    let job = locks.lock("cron:invoices").ttl(DEADLINE).wait(DEADLINE);
    let run_job = || job.clone().tick(1).run(|_| async {});
    run_job().await.expect("the job has not run");
    nodes[3]
        .command(&["KEYS", "*"])
        .expect_err("this is an entry for the ACL log");

    // The page for jobs prints plain commands, and says once what goes before them.
    let jobs = read(&repository("docs/operations/jobs.md"));
    let in_pod = jobs
        .split('`')
        .find(|it| it.starts_with("kubectl"))
        .unwrap();
    let plain = jobs
        .lines()
        .filter(|it| it.starts_with("lockctl ") || it.starts_with("env "));
    let mut runbook = read(&repository("deploy/runbook.md"));
    runbook.extend(plain.map(|command| [in_pod, command, "\n"].join(" ")));
    let lines = runbook.split("kubectl -n shop exec ").skip(1);
    let lines = lines.filter_map(|rest| rest.split(['\n', '`', '#']).next());
    let mut lines: BTreeSet<_> = lines.map(str::trim).collect();
    for (command, expected) in [
        ("lockctl check", "5 of 5 nodes vote"),
        ("lockctl list", "payments-0"),
        ("inspect order", "payments-0"),
        ("cli info", "evicted_keys:"),
        ("cli client", "user=shop"),
        ("cli acl", "keys"),
        ("cli slowlog", "\n"),
        ("cli --scan", "shop:order:N"),
        ("lockctl release", "taken from its holder"),
        ("LOCK_DATABASE lockctl rerun", "runs again"),
        ("invoices --yes", "runs again"),
        ("invoices --now", "within a minute"),
        ("lockctl pause cron", "cron:invoices: paused for 2h"),
        ("lockctl pause --all", "paused 1 of 1"),
        ("lockctl resume", "resumed"),
        ("inspect checkout", "stored result:"),
        ("clear-result", "runs again"),
    ] {
        let line = *lines.iter().find(|it| it.contains(command)).expect(command);
        let output = exec(line, &rendered, &nodes);
        // The pause may have begun to run out.
        let output = output.replace("paused for 1h 59m", "paused for 2h");
        assert!(output.contains(expected), "{line}: {output}");
        lines.remove(line);
        if command == "LOCK_DATABASE lockctl rerun" {
            run_job().await.expect("the job was cleared");
        }
    }
    assert!(lines.is_empty(), "not tested: {lines:?}");
    assert_eq!(checkout(2).await.expect("the lock is free"), 2);
}

/// The Secret of an earlier installation has no such password.
#[test]
fn only_list_needs_the_password_of_the_operator() {
    let rendered = Rendered::of("overlays/single");
    let nodes = Node::start_all(&rendered);
    let deployment = rendered.get("Deployment", "lockctl");
    let pod = Pod::new(&rendered, deployment, 0, &[("shop-password", PASSWORD)]).with_lockctl();
    let lockctl = |word: &str| {
        let command = pod.command("lockctl", &json!(["lockctl", word]));
        connected(command, &pod, "lockctl", &nodes)
            .output()
            .expect("lockctl starts")
    };
    let (check, list) = (lockctl("check"), lockctl("list"));
    assert!(check.status.success(), "{check:?}");
    let error = String::from_utf8_lossy(&list.stderr);
    assert!(
        !list.status.success() && error.contains("operator-password"),
        "{list:?}"
    );
}

#[test]
fn the_flag_that_the_cronjob_names_lets_its_command_log_in_to_the_same_redis() {
    let manifest = read(&repository("deploy/kubernetes/cronjob/report.yaml"));
    let (_, advice) = manifest.split_once("REDIS_PASSWORD").unwrap();
    let mut words = advice.split_whitespace();
    let flag = words.find(|word| word.starts_with("--")).unwrap();
    let server = RedisServer::options().password("secret").start();
    for (flags, password) in [(&[][..], "\n"), (&[flag], "secret\n")] {
        let mut command = lock_tests::processes::lockctl::command();
        command.args(["run", "--key=k", "--wait=60s"]).args(flags);
        command.args(["--", "sh", "-c", "echo $REDIS_PASSWORD"]);
        command.env("LOCK_NODES", format!("redis://:secret@{}", server.name()));
        command.env("LOCK_NODE_TIMEOUT_MS", "4000");
        command.envs([("REDIS_PASSWORD", "secret"), ("LOCK_PREFIX", "shop:")]);
        assert_eq!(run_with_input(&mut command, ""), password);
    }
}

#[test]
fn two_pods_of_the_cronjob_run_its_command_once_and_hide_the_password() {
    let rendered = Rendered(parse_yaml(&documented_overlay("one-node", "")));
    let nodes = Node::start_all(&rendered);
    let spec = &rendered.get("CronJob", "report")["spec"];
    let mut job = spec["jobTemplate"].clone();
    let container = &mut job["spec"]["template"]["spec"]["containers"][0];
    let [cron, ..] = [
        format!("--cron={}", text(&spec["schedule"])),
        format!("--zone={}", text(&spec["timeZone"])),
        format!(
            "--catch-up={}h",
            number(&spec["startingDeadlineSeconds"]) / 3600
        ),
    ]
    .map(|flag| {
        list(&container["command"])
            .iter()
            .position(|word| *word == flag)
            .expect(&flag)
    });
    let due = UNIX_EPOCH.elapsed().expect("the clock is set").as_secs() / 60 - 1;
    container["command"][cron] = json!(format!("--cron={} {} * * *", due % 60, due / 60 % 24));
    container["args"][2] = json!(format!("{}; env", text(&container["args"][2])));

    let pod = Pod::new(&rendered, &job, 0, SECRETS).with_lockctl();
    pod.initialize().expect("lockctl is copied");
    let commands = [(); 2].map(|()| connected(pod.run("report"), &pod, "report", &nodes));
    let runs =
        commands.map(|mut command| std::thread::spawn(move || run_with_input(&mut command, "")));
    let output = runs
        .map(|run| run.join().expect("the pod succeeds"))
        .concat();
    assert_eq!(output.matches("running report\n").count(), 1, "{output}");
    assert!(!output.contains(PASSWORD), "{output}");
}

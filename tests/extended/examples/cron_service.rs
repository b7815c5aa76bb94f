//! The example `cron` runs each tick once, alone and as several processes.

use lock_tests::Fleet;
use lock_tests::processes::{Peer, example, run_example, run_example_with};
use std::collections::BTreeSet;

/// Reads `tick=7 replica=a ran`.
fn read(line: &str) -> Option<(u64, &str, &str)> {
    let (tick, rest) = line.strip_prefix("tick=")?.split_once(" replica=")?;
    let (replica, outcome) = rest.split_once(' ')?;
    Some((tick.parse().ok()?, replica, outcome))
}

/// The replicas that have this outcome for this tick.
fn replicas<'a>(lines: &'a [String], tick: u64, outcome: &str) -> Vec<&'a str> {
    let all = lines.iter().filter_map(|line| read(line));
    all.filter_map(|(at, replica, what)| (at == tick && what == outcome).then_some(replica))
        .collect()
}

/// Collects the output up to this tick or a later one, and returns that tick.
async fn read_until(process: &mut Peer, tick: u64, lines: &mut Vec<String>) -> u64 {
    loop {
        let line = process.line().await;
        let (reached, ..) = read(&line).expect(&line);
        lines.push(line);
        if reached >= tick {
            return reached;
        }
    }
}

#[tokio::test]
async fn without_redis_three_replicas_share_five_ticks() {
    let (code, output) = run_example("cron", None, &[]).await;
    let lines: Vec<_> = output.lines().map(String::from).collect();
    assert_eq!((code, lines.len()), (Some(0), 16), "{output}");
    assert_eq!(lines[15], "ticks=5 runs=5 skips=10");
    let (first, ..) = read(&lines[0]).expect("a tick");
    let mut winners = BTreeSet::new();
    for tick in first..first + 5 {
        let (ran, skipped) = (
            replicas(&lines, tick, "ran"),
            replicas(&lines, tick, "skipped"),
        );
        assert_eq!((ran.len(), skipped.len()), (1, 2), "{output}");
        winners.extend(ran);
    }
    assert!(winners.len() > 1, "{output}");
}

/// The runbook runs a missed job in this way.
#[tokio::test]
async fn a_long_catch_up_runs_the_last_due_time_of_a_schedule() {
    let (code, output) = run_example(
        "cron",
        None,
        &[
            "--schedule",
            "0 3 * * *",
            "--zone",
            "Asia/Tokyo",
            "--catch-up",
            "24h",
            "--ticks",
            "1",
        ],
    )
    .await;
    let runs: Vec<_> = output
        .lines()
        .filter_map(read)
        .map(|(tick, _, outcome)| (tick % 86_400, outcome))
        .collect();
    assert_eq!((code, &runs[..]), (Some(0), &[(18 * 3600, "ran")][..]));
}

#[tokio::test]
async fn a_schedule_keeps_its_own_time_zone() {
    let schedule = "--schedule=CRON_TZ=Asia/Tokyo 0 3 * * *";
    let (_, output) = run_example("cron", None, &[schedule, "--catch-up=24h", "--ticks=1"]).await;
    let (tick, ..) = output.lines().find_map(read).expect(&output);
    assert_eq!(tick % 86_400, 18 * 3600);
}

#[tokio::test]
async fn flags_are_used_or_refused() {
    // The name comes from `--replica`, or else from `LOCK_HOLDER`, or else from the process id.
    for (holder, arguments, name) in [
        ("web-7", &["--ticks", "1", "--replica", "x"][..], "x"),
        ("web-7", &["--ticks", "1"], "web-7"),
        ("", &["--ticks", "1"], "p"),
    ] {
        let variables = [
            ("LOCK_NODES", "memory()"),
            ("LOCK_PREFIX", "shop:"),
            ("LOCK_HOLDER", holder),
        ];
        let (code, output) = run_example_with("cron", &variables, arguments).await;
        assert_eq!(code, Some(0), "{output}");
        let end = " ran\nticks=1 runs=1 skips=0";
        let (_, replica) = output.split_once(" replica=").expect(&output);
        let mut replica = replica.trim_end().strip_suffix(end).expect(&output);
        if holder.is_empty() {
            replica = replica.trim_end_matches(char::is_numeric);
        }
        assert_eq!(replica, name, "{output}");
    }
    for arguments in [
        &["--unknown"][..],
        &["--ticks", "-1"],
        &["--replica", "a"],
        &["5"],
        &["--schedule", "0 25 * * *"],
        &["--schedule", "@daily", "--zone", "Berlin"],
        &["--zone", "UTC"],
    ] {
        let (code, output) = run_example("cron", None, arguments).await;
        assert_eq!((code, &*output), (Some(2), ""), "{arguments:?}");
    }
}

#[tokio::test]
async fn three_processes_run_each_tick_once_if_a_process_and_a_server_are_killed() {
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    let mut processes = ["a", "b", "c"].map(|name| {
        let mut command = example("cron");
        command
            .args(["--replica", name])
            .env("LOCK_NODE_TIMEOUT_MS", "1000")
            .env("LOCK_NODES", fleet.lock_nodes())
            .env("LOCK_ACCEPT", "no-prefix");
        Peer::start(command)
    });
    let (mut lines, mut first) = (Vec::new(), 0);
    for process in &mut processes {
        first = read_until(process, first, &mut lines).await;
    }
    let [killed, others @ ..] = &mut processes;
    fleet.servers()[0].kill();
    killed.kill();
    lines.extend(killed.finish().await.1);
    let all = lines.iter().filter_map(|line| read(line));
    let last_of_killed = all
        .filter_map(|(tick, replica, _)| (replica == "a").then_some(tick))
        .max();

    // This is more than the five ticks after which the example ends without `LOCK_NODES`.
    let last = first + 5;
    for process in others {
        read_until(process, last, &mut lines).await;
        process.terminate();
        let (status, rest) = process.finish().await;
        assert_eq!(status.code(), Some(0));
        assert_eq!(lock_tests::program::numbers(&rest)[0].0, "ticks");
    }
    for tick in first..=last {
        let ran = replicas(&lines, tick, "ran");
        // A process that is killed between its job and the record leaves the tick open.
        let is_taken_over = Some(tick) == last_of_killed && ran.len() == 2 && ran.contains(&"a");
        assert!(ran.len() == 1 || is_taken_over, "{tick}: {lines:#?}");
    }
}

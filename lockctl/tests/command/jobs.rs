//! What an operator sees of last night, and the procedures for pausing and moving a job.

use std::time::{Duration, SystemTime};

use lock_runtime::{LockError, LockManager};
use lock_tests::processes::Peer;
use lock_tests::{DEADLINE, eventually, patient_builder};

use crate::site::{Site, assert_end};

const DAY: Duration = Duration::from_hours(24);

fn service(site: &Site, now: SystemTime) -> LockManager {
    let builder = patient_builder().nodes(&site.fleet.lock_nodes());
    builder
        .prefix("shop:")
        .wall_clock(move || now)
        .build()
        .unwrap()
}

async fn invoices(locks: &LockManager, wait: Duration) -> Result<(), LockError> {
    let job = locks.lock("cron:invoices").wait(wait).cron("0 3 * * *");
    job.zone("Europe/Berlin")
        .catch_up(2 * DAY)
        .run(|_| async {})
        .await
}

fn printed<'a>(page: &'a str, command: &str) -> &'a str {
    let start = page.find(command).unwrap();
    page[start..].lines().next().unwrap()
}

#[tokio::test]
async fn a_due_time_without_a_success_is_shown() {
    let site = Site::start(1);
    invoices(&service(&site, SystemTime::now() - 2 * DAY), DEADLINE)
        .await
        .unwrap();
    site.assert(
        "lockctl run --key leap --cron '0 0 29 2 *' --catch-up 3000d -- true",
        0,
    );
    for (key, text, has_passed) in [
        ("cron:invoices", "no success recorded for 2", true),
        ("leap", "next due 2", false),
    ] {
        for command in ["list", "inspect"] {
            let (output, _) = site.assert(&format!("lockctl {command} {key}"), 0);
            assert!(
                output.contains(text) && !output.contains("fail"),
                "{output}"
            );
        }
        let run = &site.json(&format!("inspect {key}"), 0)["last_run"];
        assert_eq!(run["next_due_passed"], has_passed);
        assert!(run["next_due_ms"].as_u64() > run["tick"].as_u64());
    }
}

#[test]
fn a_list_without_redis_says_so_first() {
    let (site, postgres) = (Site::start(1), crate::database::with_receipts());
    site.fleet.servers()[0].kill();
    for start in ["job", "nothing"] {
        let (output, _) = site.assert(
            &format!("lockctl --database '{}' list {start} 2>&1", postgres.url()),
            0,
        );
        assert!(
            output
                .lines()
                .next()
                .unwrap()
                .contains("Redis was not searched"),
            "{output}"
        );
        assert!(!output.contains("no held lock"), "{output}");
    }
}

#[tokio::test]
async fn a_paused_job_runs_after_the_pause_is_ended() {
    let site = Site::start(1);
    let locks = service(&site, SystemTime::now() - DAY);
    let page = include_str!("../../../docs/operations/jobs.md");
    let section = page.split_once("## Pause a job").unwrap().1;
    site.assert("lockctl run --key cron:invoices --tick 1 -- false", 1);
    site.assert(printed(section, "lockctl pause cron:invoices"), 0);
    assert!(
        invoices(&locks, Duration::ZERO)
            .await
            .unwrap_err()
            .is_busy()
    );
    // The pause ends one `max_ttl` after this.
    let resume = printed(section, "lockctl resume cron:invoices");
    site.assert(&format!("LOCK_MAX_TTL=6s {resume}"), 0);
    invoices(&locks, 4 * DEADLINE).await.unwrap();
}

#[test]
fn the_guides_commands_show_pause_and_resume_a_job() {
    let site = Site::start(1);
    site.assert("lockctl run --key cron:reports --tick 1 -- false", 1);

    let guide = include_str!("../../../docs/guide/jobs.md");
    for (command, output) in [
        ("lockctl list", "1 failed run"),
        ("lockctl pause", "cron:reports: paused for 2h"),
        ("lockctl resume", "resumed"),
    ] {
        let (answer, _) = site.assert(printed(guide, command), 0);
        // The pause may have begun to run out.
        let answer = answer.replace("paused for 1h 59m", "paused for 2h");
        assert!(answer.contains(output), "{answer}");
    }
}

#[tokio::test]
async fn after_a_harmful_run_only_the_cleared_and_the_unfinished_inner_jobs_run() {
    let (site, postgres) = (Site::start(1), crate::database::with_receipts());
    let locks = service(&site, SystemTime::now());
    let bill_until = async |last: u32| {
        let mut billed = Vec::new();
        let outer = locks.lock("cron:invoices").wait(4 * DEADLINE).tick(1);
        let unfinished = outer.run(async |_| {
            for id in 6..=last {
                let inner = locks.lock(format!("invoice:{id}")).tick(1);
                drop(inner.run(async |_| billed.push(id)).await);
            }
            Err::<(), _>(())
        });
        unfinished.await.unwrap().unwrap_err();
        billed
    };
    assert_eq!(bill_until(8).await, [6, 7, 8]);

    let page = include_str!("../../../docs/operations/jobs.md");
    let section = page.split_once("## Stop a harmful run").unwrap().1;
    let database = format!("LOCK_DATABASE='{}'", postgres.url());
    site.assert("lockctl pause cron:invoices --for 2h --yes", 0);
    for command in ["lockctl rerun", "lockctl resume"] {
        let (command, _) = printed(section, command).split_once('`').unwrap();
        site.assert(&format!("{database} LOCK_MAX_TTL=6s {command}"), 0);
    }
    assert_eq!(bill_until(9).await, [7, 9]);
}

#[tokio::test]
async fn a_moved_job_skips_the_run_that_its_old_scheduler_made() {
    let site = Site::start(1);
    let locks = service(&site, SystemTime::now() - Duration::from_secs(5));
    let page = include_str!("../../../docs/operations/rollouts.md");
    site.assert(printed(page, "lockctl run --key cron:invoices"), 0);
    assert!(
        invoices(&locks, DEADLINE)
            .await
            .unwrap_err()
            .is_already_done()
    );
}

/// A schedule that was last due about twelve hours ago, in UTC and in Berlin.
fn half_a_day_away() -> String {
    let hours = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() / 3600;
    format!("0 {} * * *", (hours + 12) % 24)
}

#[test]
fn a_skipped_job_names_its_zone() {
    let (site, cron) = (Site::start(1), half_a_day_away());
    for (flags, zone) in [
        (format!("--cron '{cron}'"), "UTC"),
        (format!("--cron '{cron}' --zone Europe/Berlin"), "Berlin"),
        (format!("--cron 'CRON_TZ=Europe/Berlin {cron}'"), "Berlin"),
    ] {
        let (_, message) = site.assert(&format!("lockctl run --key k {flags} -- false"), 0);
        for part in [zone, "--zone", "--catch-up"] {
            assert!(message.contains(part), "{part}: {message}");
        }
    }
}

#[test]
fn a_zone_from_a_file_may_end_with_whitespace() {
    let site = Site::start(1);
    for zone in ["Europe/Berlin ", "Europe/Berlin\r", "\u{feff}UTC\r\n"] {
        let flags = format!("--wait 60s --cron '* * * * *' --zone '{zone}'");
        site.assert(&format!("lockctl run --key k {flags} -- false"), 1);
    }
}

/// The command's exit races with the start of the shutdown, so this has many rounds.
#[tokio::test]
async fn a_repeated_command_that_stops_for_a_shutdown_is_no_error() {
    let site = Site::start(1);
    for _round in 0..30 {
        let mut replica = site.spawn("--every 1h --repeat", "echo held; exec sleep 100");
        let mut log = String::new();
        while !log.ends_with("held") {
            log += &replica.line().await;
        }
        replica.terminate();
        log += &assert_end(&mut replica, 0).await;
        assert!(log.contains("stopped for a shutdown"), "{log}");
        assert!(!log.contains("shutting down:"), "{log}");
        assert!(
            !log.contains("ERROR") && !log.contains("manager started"),
            "{log}"
        );
    }
}

/// The frequent line holds the shared lock when the nightly one starts.
#[tokio::test]
async fn crontab_lines_that_shared_a_flock_both_run() {
    let site = Site::start(1);
    let page = include_str!("../../../docs/reference/lockctl.md");
    let start = |schedule: &str, program: &str, script: &str| {
        let line = page.lines().find_map(|line| line.strip_prefix(schedule));
        // This makes the job due at any time of day.
        let line = line.unwrap().replace(" --catch-up 3h", "");
        let line = line.replacen(" -- ", " --catch-up 25h -- ", 1);
        Peer::start(site.shell(&line.replace(program, script)))
    };
    let script = "sh -c 'echo held; read line'";
    let mut frequent = start("*/5 * * * * ", "./import-changes", script);
    frequent.expect("held").await;
    let mut nightly = start("0 3 * * * ", "./import-all", "echo imported");
    eventually(DEADLINE, "the nightly line waits", || {
        site.fleet.nodes_with_waiters() == 1
    })
    .await;
    frequent.write_line("");
    assert_end(&mut frequent, 0).await;
    assert_eq!(assert_end(&mut nightly, 0).await, "imported");
}

#[test]
fn a_single_run_names_another_schedule_on_its_key() {
    let site = Site::start(1);
    site.assert("$RUN --wait 60s --every 1h -- true", 0);
    let (_, message) = site.assert("$RUN --every 1d -- false", 0);
    assert!(message.contains("share a key"), "{message}");
}

#[tokio::test]
async fn the_standby_for_supervisord_waits_and_takes_over() {
    let site = Site::start(1);
    let page = include_str!("../../../docs/reference/lockctl.md");
    let line = page.lines().find_map(|line| line.strip_prefix("command="));
    let line = line
        .unwrap()
        .replace("/usr/local/bin/indexer", "sh -c 'echo running; read line'");
    let mut first = Peer::start(site.shell(&line));
    first.expect("running").await;
    let mut standby = Peer::start(site.shell(&line));
    eventually(DEADLINE, "the standby waits", || {
        site.fleet.nodes_with_waiters() == 1
    })
    .await;

    first.write_line("");
    assert_end(&mut first, 0).await;
    standby.expect("running").await;
    standby.write_line("");
    assert_end(&mut standby, 0).await;
}

#[test]
fn a_single_run_is_not_told_to_use_repeat() {
    let site = Site::start(1);
    for (key, flag) in [("plain", ""), ("verbose", "--verbose")] {
        let line = format!("lockctl run --key {key} --every 1h {flag} -- true");
        let (_, log) = site.assert(&line, 0);
        assert!(!log.contains("repeat"), "{log}");
    }
}

#[test]
fn a_timestamp_tick_is_kept_for_400_days_and_any_number_for_eight() {
    for (tick, days) in [("2025-01-01T00:00:00Z", 400), ("202701", 8)] {
        let site = Site::start(1);
        site.assert(&format!("$RUN --max-hold 1h --tick {tick} -- true"), 0);
        let millis = site.fleet.servers()[0].pttl("{shop:k}:lock-record");
        assert_eq!(millis.cast_unsigned().div_ceil(24 * 3_600_000), days);
    }
}

#[test]
fn a_job_switches_from_a_number_to_a_timestamp_as_printed() {
    let page = include_str!("../../../docs/operations/rollouts.md");
    let mut lines = page.lines().map(str::trim);
    let record = lines.find(|line| line.contains("--key job:invoices --tick"));
    for (number, needs_clearing) in [("12", false), ("20250101030000", true)] {
        let site = Site::start(1);
        let job = |tick: &str| format!("lockctl run --key job:invoices --tick {tick} -- echo ran");
        site.assert(&job(number), 0);
        if needs_clearing {
            site.assert("lockctl rerun job:invoices --yes", 0);
        }
        site.assert(&record.unwrap().replace("2027", "2025"), 0);

        assert_eq!(site.assert(&job("2025-01-01T00:00:00Z"), 0).0, "");
        assert_eq!(site.assert(&job("2025-02-01T00:00:00Z"), 0).0, "ran\n");
        site.assert(&job("1"), 64);
    }
}

/// The upgrade steps rely on this.
#[test]
fn recording_a_tick_again_extends_its_record() {
    for (tick, days) in [("2025-01-01T00:00:00Z", 400), ("202701", 8)] {
        let site = Site::start(1);
        let (server, record) = (&site.fleet.servers()[0], "{shop:k}:lock-record");
        site.assert(&format!("$RUN --tick {tick} -- true"), 0);
        server.command::<()>(&["EXPIRE", record, "86400"]);

        site.assert(&format!("$RUN --tick {tick} -- false"), 0);
        let millis = server.pttl(record).cast_unsigned();
        assert_eq!(millis.div_ceil(24 * 3_600_000), days);
    }
}

#[test]
fn the_documented_json_has_the_fields_of_inspect() {
    let page = include_str!("../../../docs/reference/lockctl.md");
    let (_, rest) = page.split_once("```json\n").unwrap();
    let (sample, _) = rest.split_once("```").unwrap();
    let sample: serde_json::Value = serde_json::from_str(sample).unwrap();

    let site = Site::start(1);
    site.assert("$RUN --every 1h -- false", 1);
    let lock = site.json("inspect k", 0);
    let fields = |lock: &serde_json::Value| {
        [lock, &lock["runs"][0]].map(|it| {
            let names = it.as_object().unwrap().keys().cloned();
            names.collect::<std::collections::BTreeSet<_>>()
        })
    };
    assert_eq!(fields(&sample), fields(&lock));
}

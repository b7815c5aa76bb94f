//! The printed crontab lines keep all their work inside the lock.

use crate::site::Site;

const PAGE: &str = include_str!("../../../docs/reference/lockctl.md");

/// Runs `script` in an empty folder that stands in for the printed paths. There, `job` runs the printed line, and
/// `provide PROGRAM CODE` creates a program.
fn output_of(schedule: &str, script: &str) -> String {
    let line = PAGE.lines().find_map(|line| line.strip_prefix(schedule));
    // This makes the job due now, and not again during the test.
    let hour = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() / 3600 % 24;
    let line = line.unwrap().replace(schedule, &format!("0 {hour} * * *"));
    let line = line.replace("--catch-up 3h", "--catch-up 25h");
    let line = line.replace("/srv/shop", ".").replace("/shared", ".");
    let script = format!(
        r#"set -e
        folder=$(mktemp -d); trap 'rm -r "$folder"' EXIT; cd "$folder"; PATH=$folder:$PATH
        provide() {{ printf '#!/bin/sh\n%s\n' "$2" > "$1"; chmod +x "$1"; }}
        job() {{ {line}; }}
        {script}"#
    );
    Site::start(1).assert(&script, 0).0
}

#[test]
fn a_host_that_skips_leaves_the_output_alone() {
    let script = "provide report 'echo first'; job
        provide report 'echo second'; job; cat report.txt";
    assert_eq!(output_of("0 2 * * *", script), "first\n");
}

#[test]
fn three_hosts_write_one_whole_backup() {
    let script = "provide pg_dump 'echo run >> runs; seq 1000'
        job & first=$!; job & second=$!; job; wait $first; wait $second; job
        cat runs; gunzip < shop.gz | wc -l";
    assert_eq!(output_of("0 4 * * *", script), "run\n1000\n");
}

#[test]
fn a_failed_dump_keeps_the_last_backup_and_runs_again() {
    let script = "echo old | gzip > shop.gz
        provide pg_dump 'echo half; exit 3'; job || echo $?; gunzip < shop.gz
        provide pg_dump 'echo new'; job; gunzip < shop.gz";
    assert_eq!(output_of("0 4 * * *", script), "3\nold\nnew\n");
}

#[test]
fn a_script_keeps_a_command_with_single_quotes_inside_the_lock() {
    let (_, script) = PAGE.split_once("```sh\n#!/bin/sh\n").unwrap();
    let (script, _) = script.split_once("```").unwrap();
    let script = format!(
        r#"provide close-orders "$(cat <<'END'
{}END
)"
        provide psql 'echo "$3" >> steps'; provide notify 'echo notified >> steps'
        job; job; cat steps"#,
        script.replace("/srv/shop", ".")
    );
    assert_eq!(
        output_of("0 5 * * *", &script),
        "UPDATE orders SET state = 'closed' WHERE state = 'paid'\nnotified\n"
    );
}

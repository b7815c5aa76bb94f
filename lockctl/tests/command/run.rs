//! `run` without faults.

use lock_tests::processes::Peer;
use lock_tests::{DEADLINE, eventually};
use nix::sys::signal::Signal;

use crate::site::{Site, assert_end, assert_status, is_alive, shell, signal};

#[test]
fn the_command_keeps_its_status_arguments_and_files() {
    let site = Site::start(1);
    for (line, status, output) in [
        ("$RUN -- sh -c 'exit 7'", 7, ""),
        ("$RUN -- sh -c 'kill -9 $$'", 137, ""),
        (
            "$RUN -- printf '[%s]' '' 'a b' -- --help",
            0,
            "[][a b][--][--help]",
        ),
        ("seq 100000 | $RUN -- cat | wc -l", 0, "100000\n"),
        ("$RUN -- yes | head -1", 0, "y\n"),
        ("$RUN -- cat <&-", 0, ""),
        ("$RUN -- sh -c 'echo three >&3' 3>&1", 0, "three\n"),
        (
            "nohup $RUN -- sh -c 'kill -HUP $(cut -d\\  -f 4 /proc/$PPID/stat) $$; echo alive'",
            0,
            "alive\n",
        ),
    ] {
        assert_eq!(
            site.assert(line, status),
            (output.to_owned(), String::new()),
            "{line}"
        );
        assert_eq!(site.fleet.nodes_with("shop:k"), 0, "{line}");
    }
    site.assert("$RUN --key l --hold-at-least 60s -- true", 0);
    assert_eq!(site.fleet.nodes_with("shop:l"), 1);
}

#[test]
fn the_command_gets_its_lease_and_no_password() {
    let site = Site::start(1);
    let password = lock_tests::acl::password();
    let run = |flags| {
        site.assert(
            &format!("LOCK_PASSWORD={password} REDISCLI_AUTH={password} $RUN {flags} -- env"),
            0,
        )
        .0
    };
    let (first, second) = (run("--tick 2020-01-31T03:00:00Z"), run("--pass-nodes"));
    assert!(
        first.contains("LOCK_KEY=k\n") && first.contains("LOCK_DUE=2020-01-31T03:00:00Z\n"),
        "{first}"
    );
    assert_eq!(
        [&first, &second].map(|text| text.matches(password).count()),
        [0, 3]
    );
    let fence = |text: &str| {
        text.lines()
            .find_map(|line| line.strip_prefix("LOCK_FENCE=")?.parse::<u64>().ok())
            .unwrap()
    };
    assert!(fence(&first) < fence(&second));
}

#[tokio::test]
async fn a_busy_lock_is_reported_or_awaited() {
    let site = Site::start(1);
    let mut holder = site.hold("--ttl 60s").await;
    for (flags, status) in [("", 75), ("--busy-status 3", 3), ("--every 1h", 0)] {
        let (output, error) = site.assert(&format!("$RUN {flags} -- echo ran"), status);
        assert!(output.is_empty() && error.contains("is busy"), "{error}");
    }
    assert_eq!(site.assert("$RUN --quiet -- true", 75).1, "");
    let wait = async || {
        site.fleet.assert_no_waiters().await;
        let waiter = site.spawn("--ttl 60s --wait forever", "echo ran");
        eventually(DEADLINE, "it waits", || {
            site.fleet.nodes_with_waiters() == 1
        })
        .await;
        waiter
    };
    for sent in [Signal::SIGHUP, Signal::SIGQUIT, Signal::SIGTERM] {
        let mut waiter = wait().await;
        signal(waiter.pid(), sent);
        assert_eq!(assert_end(&mut waiter, 128 + sent as i32).await, "");
    }
    let mut waiter = wait().await;
    holder.write_line("");
    assert_eq!(assert_end(&mut waiter, 0).await, "ran");
}

#[test]
fn a_job_runs_until_it_has_succeeded() {
    for schedule in [
        "--every 1h",
        "--tick 17",
        "--cron '0 0 29 2 *' --zone Asia/Tokyo --catch-up 3000d",
    ] {
        let site = Site::start(1);
        site.assert(&format!("$RUN {schedule} -- false"), 1);
        for output in ["ran\n", ""] {
            assert_eq!(
                site.assert(&format!("$RUN {schedule} -- echo ran"), 0).0,
                output,
                "{schedule}"
            );
        }
    }
}

#[test]
fn a_job_that_is_done_or_not_due_is_not_busy() {
    let site = Site::start(1);
    site.assert("$RUN --tick 1 -- true", 0);
    for schedule in ["--tick 1", "--cron '0 0 29 2 *' --catch-up 1s"] {
        site.assert(&format!("$RUN {schedule} --busy-status 3 -- false"), 0);
    }
}

#[tokio::test]
async fn repeat_runs_each_due_time_once_until_a_signal() {
    let site = Site::start(1);
    let mut job =
        Peer::start(site.shell("exec $RUN --cron '* * * * * *' --repeat -- printenv LOCK_DUE"));
    let times = [job.line().await, job.line().await, job.line().await];
    assert!(times.is_sorted_by(|a, b| a < b), "{times:?}");
    job.terminate();
    assert_end(&mut job, 0).await;
    assert_eq!(site.fleet.nodes_with("shop:k"), 0);
}

#[tokio::test]
async fn signals_are_passed_on_and_the_lock_stays_until_the_command_ends() {
    let site = Site::start(1);
    let script = r#"for s in USR1 ALRM WINCH HUP INT TERM; do trap "echo SIG$s" $s; done; trap "exit 5" USR2

        echo held; while :; do sleep 0.05; done 2>&-"#;
    let mut holder = site.spawn("--ttl 60s", script);
    holder.expect("held").await;
    for sent in [
        Signal::SIGUSR1,
        Signal::SIGALRM,
        Signal::SIGWINCH,
        Signal::SIGHUP,
        Signal::SIGINT,
        Signal::SIGTERM,
    ] {
        signal(holder.pid(), sent);
        holder.expect(sent.as_str()).await;
    }
    site.assert("$RUN -- true", 75);
    signal(holder.pid(), Signal::SIGUSR2);
    assert_end(&mut holder, 5).await;
}

#[test]
fn a_background_process_does_not_outlive_the_lock() {
    let (pid, error) = Site::start(1).assert("$RUN -- sh -c 'sleep 100 >&- 2>&- & echo $!'", 0);
    assert!(error.contains("were killed"), "{error}");
    assert!(!is_alive(pid.trim().parse().unwrap()));
}

#[tokio::test]
async fn a_background_process_may_clean_up_after_a_signal() {
    let site = Site::start(1);
    let mut holder = site.spawn("--ttl 60s", "(sleep 2; echo cleaned up) & kill $$");
    assert_eq!(assert_end(&mut holder, 143).await, "cleaned up");
}

#[test]
fn as_process_1_it_collects_orphans_and_passes_signals_on() {
    // `kill -0` succeeds until the orphan is collected.
    let script = r#"orphan=$(sh -c "sleep 0.1 & echo \$!"); while kill -0 $orphan; do sleep 0.05; done; kill 1; exec sleep 100"#;
    let site = Site::start(1);
    let may_unshare = site.shell("unshare --map-root-user true").status().unwrap();
    assert!(
        may_unshare.success(),
        "this test needs user namespaces: see tests/README.md"
    );
    let line = format!("unshare --map-root-user --pid --kill-child $RUN -- sh -c '{script}'");
    site.assert(&line, 143);
    assert_eq!(site.fleet.nodes_with("shop:k"), 0);
}

/// Nothing listens on the last node. The three others are a majority.
#[test]
fn a_password_is_hidden_however_the_list_writes_it() {
    let site = Site::start(3);
    // New servers only vote after a process has reached all of its nodes.
    site.assert("$RUN --wait 60s -- true", 0);
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("socket");
    let (socket, port) = (socket.display(), lock_tests::port::ReservedPort::new());
    let (others, address) = (site.fleet.lock_nodes(), port.address());
    let json = |node: &str| format!(r#"["{}","{node}"]"#, others.replace(',', r#"",""#));
    for (nodes, password) in [
        (format!("{others},redis://:a%2Fb@{address}"), "a/b"),
        (format!("{others},redis://:a%2Fb@{address}"), "a%2Fb"),
        (format!("{others},redis://u:a+%2c%40@{address}"), "a+,@"),
        (format!("{others},redis://:ab@{address}"), "ab\n"),
        (format!("{others},unix://{socket}?pass=a%26b&db=1"), "a&b"),
        (format!("{others},unix://{socket}?pass=a+b"), "a b"),
        (json(&format!("unix://{socket}?pass=a%2Fb")), "a/b"),
    ] {
        let line =
            "$RUN --wait 60s -- sh -c 'echo ${REDIS_PASSWORD-hidden} $REDIS_USER $PGPASSWORD'";
        let mut command = shell(&nodes, line);
        command.env("REDIS_USER", "a");
        command.envs([("REDIS_PASSWORD", password), ("PGPASSWORD", password)]);
        let expected = format!("hidden a {}\n", password.trim());
        assert_eq!(assert_status(command, 0).0, expected, "{nodes}");
    }
}

#[tokio::test]
async fn a_job_that_exits_with_0_after_a_signal_has_succeeded_with_a_warning() {
    let script = r#"trap "exit 0" TERM; echo held; while :; do sleep 0.05; done 2>&-"#;
    let (site, cron_site) = (Site::start(1), Site::start(1));
    let repeat = r#"--cron "0 0 29 2 *" --catch-up 3000d --repeat"#;
    for (site, flags, warnings) in [
        (&site, "", 0),
        (&site, "--tick 1 --quiet", 1),
        (&site, "--tick 2", 1),
        (&cron_site, repeat, 1),
    ] {
        let mut job = site.spawn(&format!("--ttl 60s {flags}"), script);
        while job.line().await != "held" {}
        job.terminate();
        let output = assert_end(&mut job, 0).await;
        let found = output.matches("after SIGTERM").count();
        assert_eq!(found, warnings, "{flags}: {output}");
        assert!(!output.contains("WARN"), "{flags}: {output}");
    }
    assert_eq!(site.assert("$RUN --tick 2 -- echo ran", 0).0, "");
}

#[tokio::test]
async fn without_a_ttl_the_lock_lasts_for_30_seconds_or_half_of_the_period() {
    for (flags, most) in [("", 30_000), ("--every 40s", 20_000)] {
        let site = Site::start(1);
        let _holder = site.hold(flags).await;
        let left = site.json("inspect k", 0)["expires_in_ms"].as_u64().unwrap();
        assert!((most / 3..=most).contains(&left), "{flags}: {left}");
    }
}

/// Cron mails all output, so a warning would arrive after every run.
#[test]
fn accepted_eviction_causes_no_output() {
    let site = Site::start(1);
    let server = &site.fleet.servers()[0];
    server.set_config("maxmemory", "64mb");
    server.set_config("maxmemory-policy", "allkeys-lru");
    for line in ["$RUN -- true", "$RUN --wait 10s -- true"] {
        let line = format!("LOCK_ACCEPT=eviction {line}");
        assert_eq!(site.assert(&line, 0), (String::new(), String::new()));
    }
}

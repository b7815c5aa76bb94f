//! Processes that have left the command's process group also end before the lock passes on.

use lock_tests::processes::Peer;
use nix::sys::ptrace;
use nix::sys::signal::Signal;
use nix::unistd::Pid;

use crate::site::{Site, assert_dies, assert_end, guard_of, is_alive, signal};

/// Prints its process ID, and then only ends by SIGKILL.
const STUBBORN: &str = r#"trap "" TERM; echo $$; exec sleep 100"#;

/// Prints `term` for each SIGTERM, and exits a second after the first.
const COUNTING: &str = r"
import signal, os
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
print(os.getpid(), flush=True)
while signal.sigtimedwait([signal.SIGTERM], 1 if 'seen' in globals() else 100):
    seen = print('term', flush=True)
";

/// Runs the script, in which `$STEP` is a program that prints its process ID. Returns `lockctl` and that ID.
async fn start(site: &Site, flags: &str, script: &str, step: &str) -> (Peer, u32) {
    let mut command = site.shell(&format!(
        "exec lockctl run --key k {flags} -- sh -c '{script}' 2>&1"
    ));
    command.env("STEP", step);
    let mut holder = Peer::start(command);
    let step = holder.line().await.parse().unwrap();
    (holder, step)
}

const WAYS_TO_LEAVE: [&str; 2] = [
    r#"cd . && timeout 600 sh -c "$STEP"; exit"#,
    r#"(env -i setsid sh -c "$STEP" &); sleep 100"#,
];

#[tokio::test]
async fn they_have_ended_when_a_stopped_run_releases_its_lock() {
    for script in WAYS_TO_LEAVE {
        let site = Site::start(1);
        let (mut holder, step) = start(&site, "--ttl 10s", script, STUBBORN).await;
        holder.terminate();
        site.assert("$RUN --wait 60s -- true", 0);
        assert!(!is_alive(step), "{script}");
        assert_end(&mut holder, 143).await;
    }
}

#[tokio::test]
async fn they_end_at_max_hold() {
    for script in WAYS_TO_LEAVE {
        let site = Site::start(1);
        let (mut holder, step) = start(&site, "--ttl 5s --max-hold 5s", script, STUBBORN).await;
        assert_end(&mut holder, 74).await;
        assert!(!is_alive(step), "{script}");
    }
}

#[tokio::test]
async fn they_end_if_lockctl_or_its_guard_is_killed() {
    for script in WAYS_TO_LEAVE {
        let site = Site::start(1);
        let (mut holder, step) = start(&site, "--ttl 60s", script, STUBBORN).await;
        signal(guard_of(holder.pid()).unwrap(), Signal::SIGKILL);
        assert_end(&mut holder, 71).await;
        assert!(!is_alive(step), "{script}");

        let (mut holder, step) = start(&site, "--ttl 60s", script, STUBBORN).await;
        holder.kill();
        assert_dies(step).await;
    }
}

#[tokio::test]
async fn they_end_if_lockctl_is_paused() {
    let site = Site::start(1);
    let (mut holder, step) = start(&site, "--ttl 10s", WAYS_TO_LEAVE[0], STUBBORN).await;
    holder.pause();
    site.assert("$RUN --wait 60s -- true", 0);
    assert!(!is_alive(step));
    holder.resume();
    assert_end(&mut holder, 74).await;
}

#[tokio::test]
async fn each_gets_the_stop_signal_once() {
    let site = Site::start(1);
    for script in [
        r#"python3 -c "$STEP"; exit"#,
        r#"setsid python3 -c "$STEP"; exit"#,
        r#"setsid timeout --foreground 600 python3 -c "$STEP"; exit"#,
        r#"trap "exit 143" TERM; setsid python3 -c "$STEP"; exit"#,
        r#"timeout 600 sh -c "setsid python3 -c \"\$STEP\"; exit" 2>/dev/null; exit"#,
        r#"lockctl run --key inner -- python3 -c "$STEP"; exit"#,
        r#"lockctl run --key inner -- sh -c "setsid python3 -c \"\$STEP\"; exit"; exit"#,
        r#"exec lockctl run --key inner -- python3 -c "$STEP""#,
    ] {
        let (mut holder, step) = start(&site, "--ttl 60s --pass-nodes", script, COUNTING).await;
        holder.terminate();
        let (_, lines) = holder.finish().await;
        assert_eq!(lines, ["term"], "{script}");
        assert!(!is_alive(step) && site.fleet.nodes_with("shop:inner") == 0);
    }
}

#[tokio::test]
async fn a_daemon_outlives_a_normal_end_and_a_later_run_that_is_stopped() {
    let (site, folder) = (Site::start(1), tempfile::tempdir().unwrap());
    let first = folder.path().join("first");
    let script = format!(
        "if mkdir {} 2>&-; then setsid sleep 100 >&- 2>&- & echo $!; else echo again; exec sleep 100; fi",
        first.display()
    );
    let (mut holder, daemon) = start(&site, "--ttl 60s --every 1s --repeat -q", &script, "").await;
    holder.expect("again").await;
    signal(guard_of(holder.pid()).unwrap(), Signal::SIGKILL);
    while holder.line().await != "again" {}
    holder.terminate();
    assert_end(&mut holder, 0).await;

    assert!(is_alive(daemon));
    signal(daemon, Signal::SIGKILL);
}

#[tokio::test]
async fn a_process_that_does_not_end_is_named() {
    let site = Site::start(1);
    let step = "exec 3>&1 >&- 2>&-; echo $$ >&3; exec sleep 100 3>&-";
    let (mut holder, step) = start(&site, "--ttl 10s", WAYS_TO_LEAVE[1], step).await;
    // A traced process remains until its tracer collects it.
    ptrace::seize(Pid::from_raw(step.cast_signed()), ptrace::Options::empty()).unwrap();
    holder.terminate();
    let output = assert_end(&mut holder, 143).await;
    assert!(output.contains(&format!("(pid {step})")), "{output}");
}

/// Unlike a background process of a shell, it does not ignore any signal.
const DAEMON: &str = "exec env --default-signal sh -c 'echo $$; exec sleep 100 >&- 2>&-'";

#[tokio::test]
async fn a_daemon_outlives_a_success_after_a_signal_and_any_signal_of_a_terminal() {
    let site = Site::start(1);
    let script = |trap| format!(r#"{trap} setsid -f sh -c "$STEP"; while :; do sleep 0.1; done"#);
    for (trap, sent) in [
        (r#"trap "exit 0" HUP;"#, Signal::SIGHUP),
        ("", Signal::SIGHUP),
        ("", Signal::SIGINT),
    ] {
        let (mut holder, daemon) = start(&site, "--ttl 5s -q", &script(trap), DAEMON).await;
        signal(holder.pid(), sent);
        holder.finish().await;
        assert!(is_alive(daemon), "{trap} {sent}");
        signal(daemon, Signal::SIGKILL);
    }

    let script = r#"trap "late=1" TERM; echo $$; until [ "$late" ]; do sleep 0.1; done 2>&-; setsid -f sh -c "$STEP"; read line"#;
    let (mut holder, _) = start(&site, "--ttl 5s -q", script, DAEMON).await;
    holder.terminate();
    let daemon = holder.line().await.parse().unwrap();
    holder.write_line("done");
    assert_end(&mut holder, 0).await;
    assert!(is_alive(daemon));
    signal(daemon, Signal::SIGKILL);
}

#[tokio::test]
async fn a_step_that_survives_an_interrupted_command_is_named_if_that_has_failed() {
    let site = Site::start(1);
    for (trap, sent, is_named) in [
        ("", Signal::SIGHUP, true),
        ("", Signal::SIGINT, true),
        (r#"trap "exit 1" INT;"#, Signal::SIGINT, true),
        // Like `su`, this process ignores the signal and is killed.
        (
            r#"trap "" HUP; sleep 100 & trap - HUP;"#,
            Signal::SIGHUP,
            true,
        ),
        (r#"trap "exit 0" HUP;"#, Signal::SIGHUP, false),
    ] {
        let script = format!(r#"{trap} setsid -f sh -c "$STEP"; while :; do sleep 0.1; done"#);
        let (mut holder, step) = start(&site, "--ttl 5s -q", &script, DAEMON).await;
        signal(holder.pid(), sent);
        let output = holder.finish().await.1.join("\n");
        assert!(is_alive(step), "{trap} {sent}");
        signal(step, Signal::SIGKILL);

        for part in [&format!("(pid {step})"), "outlive the lock", "`su -c`"] {
            assert_eq!(output.contains(part), is_named, "{trap} {sent}: {output}");
        }
        assert!(!output.contains("with `setsid`"), "{output}");
    }
}

#[tokio::test]
async fn a_daemon_ends_at_max_hold_even_after_a_signal_of_a_terminal() {
    let site = Site::start(1);
    let script = r#"trap "" HUP; trap "exit 0" TERM; setsid -f sh -c "$STEP"; sleep 100"#;
    let (mut holder, step) = start(&site, "--ttl 5s --max-hold 5s", script, STUBBORN).await;
    signal(holder.pid(), Signal::SIGHUP);
    assert_end(&mut holder, 74).await;
    assert!(!is_alive(step));
}

#[tokio::test]
async fn after_sigterm_a_step_in_its_own_session_ends_before_the_release() {
    let site = Site::start(1);
    let script = r#"trap "exit 0" TERM; setsid python3 -c "$STEP" >&1 & wait"#;
    let quiet = COUNTING.replace(
        "seen = print('term', flush=True)",
        "seen = os.closerange(1, 3)",
    );
    let (mut holder, step) = start(&site, "--ttl 60s", script, &quiet).await;
    holder.terminate();
    assert_end(&mut holder, 0).await;
    assert!(!is_alive(step));

    let script =
        r#"trap "echo term" TERM; setsid -f sh -c "$STEP"; while :; do sleep 0.1; done 2>&-"#;
    let stubborn = format!("{STUBBORN} >&- 2>&-");
    let (mut holder, step) = start(&site, "--ttl 5s", script, &stubborn).await;
    holder.terminate();
    holder.expect("term").await;
    signal(holder.pid(), Signal::SIGHUP);
    holder.finish().await;
    assert!(!is_alive(step));
}

#[test]
fn a_command_that_does_not_wait_is_reported_despite_quiet_but_a_daemon_is_not() {
    let site = Site::start(1);
    for (start, report) in [
        ("", Some("were killed")),
        ("timeout 100", Some("outlive the lock")),
        ("setsid", None),
    ] {
        // The script ends once its task has started.
        let script =
            format!(r#"{{ {start} sh -c "echo \$\$; exec sleep 100 >&-" 2>&- & }} | head -n 1"#);
        let (task, message) = site.assert(&format!("$RUN --quiet -- sh -c '{script}'"), 0);
        let task = task.trim().parse().unwrap();
        signal(task, Signal::SIGKILL);

        assert_eq!(message.is_empty(), report.is_none(), "{start}: {message}");
        for part in report.iter().flat_map(|it| {
            [
                (*it).to_owned(),
                format!("(pid {task})"),
                "`wait`".to_owned(),
            ]
        }) {
            assert!(message.contains(&part), "{message}");
        }
    }
}

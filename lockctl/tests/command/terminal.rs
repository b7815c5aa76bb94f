//! `run` at a terminal, which `script` provides. The terminal echoes its input, so only expanded text is awaited.

use lock_tests::processes::Peer;
use nix::sys::signal::Signal;

use crate::site::{Site, assert_end, is_alive, signal};

fn terminal(site: &Site, line: &str) -> Peer {
    let mut command = site.shell(r#"exec script --quiet --return --command "$LINE" /dev/null"#);
    command.envs([
        ("LINE", line),
        ("HISTFILE", "/dev/null"),
        (
            "ASK",
            r#"echo asking; until [ "$word" ]; do read word </dev/tty; done; echo got-$word"#,
        ),
    ]);
    Peer::start(command)
}

async fn see(terminal: &mut Peer, text: &str) {
    while !terminal.line().await.contains(text) {}
}

#[tokio::test]
async fn the_command_reads_the_terminal_even_in_a_pipe_and_gives_it_back() {
    let site = Site::start(1);
    let mut terminal = terminal(
        &site,
        r#"$RUN -- sh -c "$ASK"; true | $RUN -- sh -c "$ASK" | cat; sh -c "$ASK""#,
    );
    for word in ["alone", "piped", "after"] {
        see(&mut terminal, "asking").await;
        terminal.write_line(word);
        see(&mut terminal, &format!("got-{word}")).await;
    }
    assert_end(&mut terminal, 0).await;
}

#[tokio::test]
async fn ctrl_c_ends_the_script_and_releases_the_lock() {
    let site = Site::start(1);
    let mut terminal = terminal(
        &site,
        r#"exec bash -c '$RUN -- sh -c "$ASK"; echo continued'"#,
    );
    see(&mut terminal, "asking").await;
    terminal.write_line("\x03");
    assert!(!assert_end(&mut terminal, 130).await.contains("continued"));
    assert_eq!(site.fleet.nodes_with("shop:k"), 0);
}

#[tokio::test]
async fn a_command_that_exits_with_130_does_not_end_the_script() {
    let site = Site::start(1);
    let line = r#"exec bash -c '$RUN -- sh -c "$ASK; exit 130"; echo continued-$?'"#;
    let mut terminal = terminal(&site, line);
    see(&mut terminal, "asking").await;
    terminal.write_line("it");
    see(&mut terminal, "continued-130").await;
    assert_end(&mut terminal, 0).await;
}

#[tokio::test]
async fn ctrl_z_returns_to_the_shell_and_fg_continues() {
    let site = Site::start(1);
    let mut terminal = terminal(&site, "exec bash --norc --noediting -i");
    terminal.write_line(r#"$RUN -- sh -c "$ASK"; fg; exit $?"#);
    see(&mut terminal, "asking").await;
    terminal.write_line("\x1a");
    see(&mut terminal, "Stopped").await;
    terminal.write_line("later");
    see(&mut terminal, "got-later").await;
    assert_end(&mut terminal, 0).await;
}

/// If the command has not used the terminal, its status does not matter.
#[tokio::test]
async fn ctrl_c_ends_repeat_even_if_the_command_handles_it() {
    for (status, first) in [(130, "$ASK"), (1, "echo got-it")] {
        let site = Site::start(1);
        let script = format!("trap 'exit {status}' INT; {first}; while :; do sleep 0.05; done");
        let line = format!(r#"exec $RUN --every 1h --repeat -- sh -c "{script}""#);
        let mut terminal = terminal(&site, &line);
        terminal.write_line("it");
        see(&mut terminal, "got-it").await;
        terminal.write_line("\x03");
        assert_end(&mut terminal, 0).await;
        assert_eq!(site.fleet.nodes_with("shop:k"), 0);
    }
}

/// A pager reads the terminal, and changes its settings. Each has its own signal.
#[tokio::test]
async fn a_pager_gets_the_terminal_back_after_the_command_has_used_it() {
    let site = Site::start(1);
    for first in ["true", "stty sane </dev/tty"] {
        let mut terminal = terminal(&site, "exec bash --norc --noediting -i");
        let command = r#"$RUN -- sh -c "$ASK; while echo; do sleep 0.05; done""#;
        let pager = format!(
            "sh -c 'for n in 1 2; do read line; echo $line; done; {first}; read key </dev/tty; echo key-$key'"
        );
        terminal.write_line(&format!("{command} | {pager}; exit $?"));
        see(&mut terminal, "asking").await;
        terminal.write_line("password");
        see(&mut terminal, "got-password").await;
        terminal.write_line("q");
        see(&mut terminal, "key-q").await;
        assert_end(&mut terminal, 0).await;
    }
}

#[tokio::test]
async fn a_pager_in_the_background_stops_the_job_until_fg() {
    let site = Site::start(1);
    let mut terminal = terminal(&site, "exec bash --norc --noediting -i");
    // A shell would not do as the command, because it cannot stop during a `vfork`.
    let command = "$RUN -- yes";
    let pager = "sh -c 'read line; read key </dev/tty; echo key-$key'";
    let wait = r#"until [ "$(jobs -s)" ]; do sleep 0.05; done; echo waited-$?"#;
    terminal.write_line(&format!("{command} | {pager} & {wait}; fg; exit $?"));
    see(&mut terminal, "waited-0").await;
    terminal.write_line("q");
    see(&mut terminal, "key-q").await;
    assert_end(&mut terminal, 0).await;
}

#[tokio::test]
async fn ctrl_c_stops_a_step_under_timeout_but_no_daemon() {
    let site = Site::start(1);
    let sleeper = r#"sh -c "echo pid=\$\$; exec sleep 100 <&- >&- 2>&-""#;
    for trap in ["", r#"trap "exit 130" INT;"#] {
        for (start, survives) in [("timeout 100", false), ("setsid", true)] {
            let run = "lockctl run --key k --ttl 5s";
            // The terminal stays open until the check, because closing it would end the step too.
            let line = format!(
                "trap : INT; {run} -- sh -c '{trap} {start} {sleeper} & wait'; echo ended-$?; sh -c \"$ASK\""
            );
            let mut terminal = terminal(&site, &line);
            let pid = terminal.line().await.trim().replace("pid=", "");
            let pid = pid.parse().unwrap();

            terminal.write_line("\x03");
            see(&mut terminal, "ended-130").await;
            assert_eq!(is_alive(pid), survives, "{trap} {start}");

            signal(pid, Signal::SIGKILL);
            terminal.write_line("it");
            assert_end(&mut terminal, 0).await;
        }
    }
}

//! The command ends if its lock is lost, or if `lockctl` or its guard is killed or paused.

use lock_tests::processes::Peer;
use lock_tests::{DEADLINE, eventually};
use nix::sys::signal::Signal;

use crate::site::{Site, assert_dies, assert_end, guard_of, is_alive, signal};

/// Returns `lockctl`, and a child of the command. Only SIGKILL ends the command and its child.
async fn stubborn(site: &Site, flags: &str) -> (Peer, u32) {
    let mut holder = site.spawn(
        flags,
        r#"trap "" TERM; sleep 100 & trap "echo term" TERM; echo $!; wait; wait"#,
    );
    let child = holder.line().await.parse().unwrap();
    (holder, child)
}

#[tokio::test]
async fn the_guard_kills_the_group_if_lockctl_is_killed() {
    let site = Site::start(1);
    let (mut holder, child) = stubborn(&site, "--ttl 60s").await;
    let guard = guard_of(holder.pid()).unwrap();
    signal(guard, Signal::SIGTERM);
    holder.kill();
    assert_dies(child).await;
    assert_dies(guard).await;
    assert_eq!(site.fleet.nodes_with("shop:k"), 1);
}

#[tokio::test]
async fn lockctl_kills_the_group_if_the_guard_is_killed() {
    let site = Site::start(1);
    let (mut holder, child) = stubborn(&site, "--ttl 60s").await;
    signal(guard_of(holder.pid()).unwrap(), Signal::SIGKILL);
    assert!(assert_end(&mut holder, 71).await.contains("guard"));
    assert!(!is_alive(child));
    assert_eq!(site.fleet.nodes_with("shop:k"), 0);
}

#[tokio::test]
async fn the_group_is_gone_before_the_next_holder_if_lockctl_is_paused() {
    let site = Site::start(1);
    let (mut holder, child) = stubborn(&site, "--ttl 10s").await;
    holder.pause();
    site.assert("$RUN --wait 60s -- true", 0);
    assert!(!is_alive(child));
    holder.resume();
    assert_end(&mut holder, 74).await;
}

#[tokio::test]
async fn an_outage_stops_the_group_even_if_the_guard_is_paused() {
    let site = Site::start(1);
    let (mut holder, child) = stubborn(&site, "--ttl 8s").await;
    let guard = guard_of(holder.pid()).unwrap();
    signal(guard, Signal::SIGSTOP);
    site.fleet.servers()[0].kill();
    holder.expect("term").await;
    assert_end(&mut holder, 74).await;
    assert!(!is_alive(child) && !is_alive(guard));
}

#[tokio::test]
async fn a_guard_that_was_paused_for_longer_than_the_ttl_lets_the_command_finish() {
    let site = Site::start(1);
    let mut holder = site.hold("--ttl 6s").await;
    let guard = guard_of(holder.pid()).unwrap();
    signal(guard, Signal::SIGSTOP);
    site.assert("$RUN --wait 6s -- true", 75);
    signal(guard, Signal::SIGCONT);
    site.assert("$RUN --wait 500ms -- true", 75);
    holder.write_line("");
    assert_end(&mut holder, 0).await;
}

#[tokio::test]
async fn a_lock_that_an_operator_takes_is_free_after_the_group_has_ended() {
    let site = Site::start(1);
    let (mut holder, child) = stubborn(&site, "--ttl 9s").await;
    site.assert("lockctl release k --yes && $RUN --wait 60s -- true", 0);
    assert!(!is_alive(child));
    let output = assert_end(&mut holder, 74).await;
    assert!(
        output.starts_with("term\n") && output.contains("an operator"),
        "{output}"
    );
}

#[tokio::test]
async fn a_job_that_is_stopped_has_failed_even_if_it_exits_with_0() {
    for (flags, cause) in [("--max-hold 4s", "hold is"), ("--no-extend", "--no-extend")] {
        let site = Site::start(1);
        let mut job = site.spawn(
            &format!("--ttl 4s --wait 10s --tick 1 {flags}"),
            r#"trap "exit 0" TERM; sleep 100 & wait"#,
        );
        let output = assert_end(&mut job, 74).await;
        assert!(output.contains(cause), "{output}");
        assert_eq!(
            site.assert("$RUN --wait 60s --tick 1 -- echo ran", 0).0,
            "ran\n"
        );
    }
}

#[tokio::test]
async fn a_deleted_lock_is_reported_without_changing_the_status() {
    for (flags, is_renewed) in [
        ("--ttl 60s", false),
        ("--ttl 60s --quiet --tick 1", false),
        ("--ttl 9s --quiet", true),
    ] {
        let site = Site::start(1);
        let mut holder = site.hold(flags).await;
        let server = &site.fleet.servers()[0];
        server.flush();
        if is_renewed {
            eventually(DEADLINE, "the lock is restored", || server.exists("shop:k")).await;
        }
        holder.write_line("");
        let output = assert_end(&mut holder, 0).await;
        assert_eq!(output.matches("ERROR").count(), 1, "{flags}: {output}");
        assert!(output.contains("lock vanished from Redis"), "{output}");
    }
}

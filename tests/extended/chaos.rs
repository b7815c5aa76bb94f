//! Short runs of `scripts/chaos`: the promises hold while servers, clients and networks fail.

use lock_tests::processes::Peer;
use lock_tests::program::numbers;
use std::process::Command;

const MOST_RUNS: usize = 10;

/// What has happened in all runs together.
#[derive(Debug, Default)]
struct Events {
    acquisitions: i64,
    faults: i64,
    handed_over: i64,
    in_background: i64,
    most_bodies: Option<i64>,
}

/// The number before this text, or zero if no line has the text.
fn count_before(text: &str, lines: &[String]) -> i64 {
    let before = lines.iter().find_map(|line| Some(line.split_once(text)?.0));
    let number = before.and_then(|before| before.rsplit(' ').next());
    number.map_or(0, |number| number.parse().expect("a number"))
}

/// Each run must keep the promises. Chance and the load of the machine decide how much happens in a run, so this
/// repeats it until enough has happened.
async fn run_until(flags: &[&str], is_enough: impl Fn(&Events) -> bool) -> Events {
    let mut events = Events::default();
    for _ in 0..MOST_RUNS {
        let mut command = Command::new(env!("CARGO_BIN_EXE_chaos"));
        command.args(["--seconds", "8"]).args(flags);
        let (status, lines) = Peer::start(command).finish().await;
        let output = lines.join("\n");
        assert!(status.success(), "{status}\n{output}");
        let [
            ("acquisitions", acquisitions),
            ("faults", faults),
            ("overlaps", 0),
            ("fence_regressions", 0),
            ("keys_left", 0),
            ref most_bodies @ ..,
        ] = numbers(&lines)[..]
        else {
            panic!("unexpected result:\n{output}");
        };
        events.acquisitions += acquisitions;
        events.faults += faults;
        events.handed_over += count_before(" were handed over", &lines);
        events.in_background += count_before(" bodies ran in clients that release in", &lines);
        if let [("most_bodies", most)] = *most_bodies {
            events.most_bodies = events.most_bodies.max(Some(most));
        }
        if is_enough(&events) {
            return events;
        }
    }
    panic!("too little has happened, so the runs prove nothing: {events:?}");
}

mod heavy {
    use super::*;

    #[tokio::test]
    async fn faults_break_no_promise() {
        run_until(&[], |events| {
            let has_both_releases = events.handed_over > 0 && events.in_background > 0;
            events.acquisitions >= 20 && events.faults >= 20 && has_both_releases
        })
        .await;
    }

    #[tokio::test]
    async fn faults_admit_no_more_bodies_than_permits() {
        let events = run_until(&["--permits", "5"], |events| {
            events.acquisitions >= 10 && events.faults >= 10 && events.most_bodies >= Some(2)
        })
        .await;
        assert!(events.most_bodies <= Some(5), "{events:?}");
    }
}

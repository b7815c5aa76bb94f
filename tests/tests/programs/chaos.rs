//! A short run of `scripts/chaos`: the promises hold while servers, clients and networks fail.

use crate::programs::numbers;
use lock_tests::processes::Peer;
use std::process::Command;

mod heavy {
    use super::*;

    #[tokio::test]
    async fn faults_break_no_promise() {
        let mut command = Command::new(env!("CARGO_BIN_EXE_chaos"));
        command.args(["--seconds", "8"]);
        let (status, lines) = Peer::start(command).finish().await;
        let output = lines.join("\n");
        assert!(status.success(), "{status}\n{output}");
        let [
            ("acquisitions", acquisitions),
            ("faults", faults),
            ("overlaps", 0),
            ("fence_regressions", 0),
            ("keys_left", 0),
        ] = numbers(&lines)[..]
        else {
            panic!("unexpected result:\n{output}");
        };
        for event in [
            " were handed over",
            " bodies ran in clients that release in the background",
        ] {
            let count = lines.iter().find_map(|line| {
                let (before, _) = line.split_once(event)?;
                before.rsplit(' ').next()?.parse::<usize>().ok()
            });
            assert!(count.is_some_and(|count| count > 0), "{event}\n{output}");
        }
        // With fewer events, the run would prove nothing.
        assert!(acquisitions >= 20 && faults >= 20, "{output}");
    }

    #[tokio::test]
    async fn faults_admit_no_more_bodies_than_permits() {
        let mut command = Command::new(env!("CARGO_BIN_EXE_chaos"));
        command.args(["--seconds", "8", "--permits", "5"]);
        let (status, lines) = Peer::start(command).finish().await;
        let output = lines.join("\n");
        assert!(status.success(), "{status}\n{output}");
        // With fewer events, the run would prove nothing.
        let [
            ("acquisitions", 10..),
            ("faults", 10..),
            ("overlaps", 0),
            ("fence_regressions", 0),
            ("keys_left", 0),
            ("most_bodies", 2..=5),
        ] = numbers(&lines)[..]
        else {
            panic!("unexpected result:\n{output}");
        };
    }
}

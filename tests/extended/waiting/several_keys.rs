//! Two processes request overlapping keys at the same moment.

use lock_tests::Fleet;
use lock_tests::processes::Peer;

/// Each process prints `ready`, asks once at its next line, and keeps what it has got until its input ends.
pub(crate) async fn one_of_two_fresh_processes_wins(
    programs: impl Fn() -> [std::process::Command; 2],
) {
    let fleet = Fleet::start(5);
    fleet.bootstrap().await;
    for round in 0..40 * lock_tests::effort() {
        let mut overlaps = [0..6, 3 * (round % 2)..9].into_iter();
        let mut processes = programs().map(|mut command| {
            let keys = overlaps.next().unwrap().map(|key| format!("{round}:{key}"));
            command
                .arg("all")
                .args(keys)
                .env("LOCK_NODES", fleet.lock_nodes());
            command.envs([
                ("LOCK_NODE_TIMEOUT_MS", "5000"),
                ("LOCK_ACCEPT", "no-prefix"),
            ]);
            Peer::start(command)
        });
        for process in &mut processes {
            process.expect("ready").await;
        }
        for process in &mut processes {
            process.write_line("");
        }
        let mut answers = [processes[0].line().await, processes[1].line().await];
        answers.sort();
        assert_eq!(answers, ["busy", "held"], "round {round}");
    }
}

mod stress {
    #[tokio::test]
    async fn one_of_two_calls_with_overlapping_keys_wins() {
        let program = || std::process::Command::new(env!("CARGO_BIN_EXE_lock_child"));
        super::one_of_two_fresh_processes_wins(|| [program(), program()]).await;
    }
}

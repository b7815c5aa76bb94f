//! Short runs of `scripts/soak`, which uses many keys and then looks for leaks.

use futures_util::future::join_all;
use lock_tests::processes::Peer;
use std::process::{Command, ExitStatus};

async fn run(arguments: &[&str]) -> (ExitStatus, Vec<String>) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_soak"));
    command.args(arguments);
    Peer::start(command).finish().await
}

mod heavy {
    use super::*;

    #[tokio::test]
    async fn a_short_run_finds_no_leak() {
        let (status, lines) = run(&["--keys", "1500"]).await;
        let all = lines.join("\n");
        let last = lines.last().expect("the program prints a result");
        assert!(status.success(), "{status}\n{all}");
        let number = |name: &str| -> usize {
            let mut fields = last.split(' ').filter_map(|word| word.split_once('='));
            let field = fields.find(|(field, _)| *field == name);
            let (_, value) = field.unwrap_or_else(|| panic!("no {name} in {last}\n{all}"));
            value.parse().expect("a number")
        };
        assert_eq!((number("keys"), number("leaked_keys")), (1500, 0), "{all}");
        // Some calls do not acquire their key, because the program cancels them.
        assert!(number("acquisitions") >= 1125, "{all}");
        // Each of two managers has a connection to each of five servers.
        assert_eq!(number("connections"), 10, "{all}");
    }

    #[tokio::test]
    async fn held_locks_are_renewed_and_released() {
        let (status, lines) = run(&["--held", "50", "--ttl", "4", "--waiting", "50"]).await;
        let all = lines.join("\n");
        assert!(status.success(), "{status}\n{all}");
        assert!(
            all.contains("held=50 refused=0 lost=0 left=0 leaked_keys=0"),
            "{all}"
        );
    }

    /// The runs are concurrent, because each one first waits for its leak to disappear.
    #[tokio::test]
    async fn leaks_are_found() {
        let leaks = [
            ("leases", &["leaked_keys"][..]),
            ("memory", &["live_bytes"]),
            ("managers", &["connections", "descriptors", "threads"]),
            ("waiters", &["live_bytes"]),
        ];
        let runs = leaks.map(|(leak, counters)| async move {
            let (status, lines) = run(&["--keys", "1200", "--leak", leak]).await;
            let all = lines.join("\n");
            assert_eq!(status.code(), Some(1), "{leak}: {all}");
            for counter in counters {
                let message = format!("grown: {counter} from ");
                let is_reported = lines.iter().any(|line| line.starts_with(&message));
                assert!(is_reported, "{leak}: {counter} is not reported: {all}");
            }
        });
        join_all(runs).await;
    }
}

//! Short runs of `scripts/load`: a service under load sells nothing twice, even if lock nodes or one of its processes
//! fail.
//!
//! `docs/design/benchmarks.md` has the results of longer runs with 500 customers.

use lock_tests::DEADLINE;
use lock_tests::processes::Peer;
use lock_tests::program::numbers;
use std::process::Command;
use tempfile::TempDir;

/// With few other products, the scarce one gets an eighth of the orders. So it also sells out in a short, slow run.
const PRODUCTS: i64 = 5;

/// The stock of all products before the run.
const INITIAL_STOCK: i64 = PRODUCTS * 1_000_000 + 10;

struct Outcome {
    code: Option<i32>,
    lines: Vec<String>,
    directory: TempDir,
}

impl Outcome {
    fn output(&self) -> String {
        self.lines.join("\n")
    }

    #[track_caller]
    fn number(&self, name: &str) -> i64 {
        let mut numbers = numbers(&self.lines).into_iter();
        let number = numbers.find(|(other, _)| *other == name);
        number
            .unwrap_or_else(|| panic!("no {name} in the result:\n{}", self.output()))
            .1
    }

    #[track_caller]
    fn assert_contains(&self, text: &str) {
        let output = self.output();
        assert!(output.contains(text), "{text:?} is not in:\n{output}");
    }

    fn file(&self, name: &str) -> String {
        let path = self.directory.path().join(name);
        std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }

    /// The table of the answers over time.
    fn timeline(&self) -> String {
        let report = self.file("report.md");
        let table = report.split("## ").find(|it| it.starts_with("Over time"));
        table.expect("the report has this section").to_owned()
    }

    /// All responses were correct, nothing was sold twice, and the stock and the sales add up.
    ///
    /// A killed process may have reduced the stock without recording the sale. `max_missing` limits these pieces.
    #[track_caller]
    fn assert_consistent(&self, max_missing: i64) {
        let output = self.output();
        assert_eq!(self.code, Some(0), "{output}");
        assert_eq!(self.number("duplicates"), 0);
        let missing = INITIAL_STOCK - self.number("stock") - self.number("sold");
        assert!((0..=max_missing).contains(&missing), "{missing}\n{output}");
        assert!(self.number("requests") >= self.number("sold"));
        // With fewer sales, the run would prove nothing.
        assert!(self.number("sold") > 100, "{output}");
        let sold_out = self
            .file("orders.txt")
            .lines()
            .filter(|line| line.contains(" 9921 409 "))
            .count();
        assert!(sold_out > 0, "{output}");
        let timeline = self.timeline();
        let cells = timeline
            .lines()
            .skip(4)
            .flat_map(|row| row.split('|').skip(4).take(5));
        let answers: i64 = cells
            .map(|it| it.trim().parse::<i64>().expect("a count"))
            .sum();
        assert_eq!(answers, self.number("requests"), "{timeline}");
        for (name, expected) in [
            ("report.md", "## Violations\n\nNone."),
            ("k6.txt", "200 or 429"),
        ] {
            let text = self.file(name);
            assert!(text.contains(expected), "{name}: {text}");
        }
    }
}

async fn run(arguments: &[&str]) -> Outcome {
    let directory = TempDir::with_prefix("lock-tests-").expect("a temporary directory");
    let mut command = Command::new(env!("CARGO_BIN_EXE_load"));
    command.args(["--products", &PRODUCTS.to_string()]);
    command.args(arguments).arg("--to").arg(directory.path());
    let (status, lines) = Peer::start(command).finish_within(6 * DEADLINE).await;
    Outcome {
        code: status.code(),
        lines,
        directory,
    }
}

mod heavy {
    use super::*;

    #[tokio::test]
    async fn stock_and_sales_add_up_under_load() {
        let outcome = run(&["--vus", "40", "--seconds", "4"]).await;
        outcome.assert_consistent(0);
        outcome.assert_contains("Only the lock protected the stock.");
        outcome.assert_contains("\n| 503, no lock service | 0 |");
    }

    #[tokio::test]
    async fn stock_and_sales_add_up_during_failures_and_the_service_recovers() {
        let outcome = run(&["--chaos", "--vus", "40", "--seconds", "12"]).await;
        // The killed process had at most this many open checkouts.
        outcome.assert_consistent(40);
        for fault in [
            "node 1 killed",
            "service 2 killed",
            "node 2 paused",
            "node 3 cut off",
            "nodes 3 to 5 cut off",
        ] {
            outcome.assert_contains(&format!("\n| {fault} |"));
            assert!(outcome.timeline().contains(fault), "{}", outcome.output());
        }
        outcome.assert_contains("\nBack to normal ");
    }

    #[tokio::test]
    async fn with_the_transaction_no_piece_is_missing_after_failures() {
        let outcome = run(&["--transaction", "--chaos", "--vus", "40", "--seconds", "12"]).await;
        outcome.assert_consistent(0);
        outcome.assert_contains("Each sale was one transaction.");
    }

    /// Shows that the checks above can fail: here, the two processes do not share their locks.
    #[tokio::test]
    async fn double_sales_without_common_locks_are_reported() {
        let outcome = run(&["--without-locks", "--vus", "40", "--seconds", "1"]).await;
        assert_eq!(outcome.code, Some(1), "{}", outcome.output());
        assert!(outcome.number("duplicates") > 0, "{}", outcome.output());
        outcome.assert_contains("\n- duplicate: the piece of product ");
        outcome.assert_contains(" too often\n");
    }
}

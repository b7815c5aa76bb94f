//! Puts a service under load, and checks the database afterwards: `scripts/load`.
//!
//! k6 simulates the customers with `deploy/k6/checkout.js`. They order from two processes of the `payments` example,
//! which share five Redis nodes and a PostgreSQL database. With `--chaos`, nodes and a service fail during the load
//! (see [`faults`]).
//!
//! The program checks four guarantees:
//!
//! - No item is sold twice, and the sales match the stock, as defined in [`comparison`]. The database itself does not
//!   prevent double sales.
//! - Each order gets a 200 or 429, or a 409 if the product is sold out. From the first fault until two TTLs after the
//!   last one, 500 and 503 are also allowed. Only a killed service may leave orders without a response. See
//!   [`timeline`].
//! - After the last fault, the service recovers on its own within two TTLs.
//! - Only voting records remain on the nodes after the locks of the killed process have expired.
//!
//! By default, the services run with `--lock-only`, so only the lock protects the stock. With `--transaction`, each
//! sale is a transaction, and no item may be missing after a crash.
//!
//! No service process is paused here. With only a lock, it could write to the database after its lock has expired.
//! See `tests/core/lease/frozen.rs`.
//!
//! With `--without-locks`, the services do not share their locks, and the run is expected to fail.

mod comparison;
mod environment;
mod faults;
mod orders;
mod report;
mod settings;
mod timeline;

use report::{REPORT_FILE, Report};
use settings::Settings;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

const USAGE: &str = "\
usage: scripts/load [--chaos] [--vus N] [--seconds N] [--products N] [--to DIRECTORY] [--without-locks | --transaction]

Customers order at two services. Afterwards, the sales are compared with the answers.

There are N customers (default 500) for N seconds (default 60, with --chaos 90).
There are N products (default 20), and one more that sells out.
With --chaos, lock nodes and a service fail during the run.
With --without-locks, each service has its own locks, so that the run must fail.
With --transaction, each sale is one transaction. Otherwise, only the lock protects the stock.

The report and its data are written to DIRECTORY (default: a folder in target/load).

The last line is
    requests=N sold=N stock=N duplicates=N

The exit status is 1 if a piece was sold twice, if the numbers do not add up, or if an answer was wrong.
The lines before the last one list the mistakes.";

fn main() -> ExitCode {
    lock_tests::program::run(USAGE, parse, |settings| {
        std::fs::create_dir_all(&settings.output)
            .unwrap_or_else(|error| panic!("{}: {error}", settings.output.display()));
        load(&settings)
    })
}

fn parse(arguments: &[String]) -> Option<Settings> {
    let mut vus = 500;
    let mut seconds = None;
    let mut products = 20;
    let mut output = None;
    let mut chaos = false;
    let mut without_locks = false;
    let mut transaction = false;
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        match argument.as_str() {
            "--chaos" => chaos = true,
            "--without-locks" if !transaction => without_locks = true,
            "--transaction" if !without_locks => transaction = true,
            "--vus" => vus = number(arguments.next()?, 100_000)?,
            "--seconds" => seconds = Some(number(arguments.next()?, 86_400)?.into()),
            // The id of the scarce product is 9921, so the other ids must be lower.
            "--products" => products = number(arguments.next()?, 9_000)?,
            "--to" => output = Some(PathBuf::from(arguments.next()?)),
            _ => return None,
        }
    }
    let kind = match (chaos, without_locks) {
        (_, true) => "without-locks",
        (true, false) => "chaos",
        (false, false) => "plain",
    };
    let suffix = if transaction { "-transaction" } else { "" };
    let directory = || PathBuf::from(format!("target/load/{kind}{suffix}"));
    Some(Settings {
        vus,
        hold: Duration::from_secs(seconds.unwrap_or(if chaos { 90 } else { 60 })),
        products,
        chaos,
        without_locks,
        transaction,
        output: output.unwrap_or_else(directory),
    })
}

/// Parses a number from 1 to `most`.
fn number(text: &str, most: u32) -> Option<u32> {
    let number = text.parse().ok()?;
    (1..=most).contains(&number).then_some(number)
}

#[tokio::main]
async fn load(settings: &Settings) -> ExitCode {
    let load_average = report::load_average();
    let run = environment::run(settings).await;
    let comparison = comparison::compare(&run.initial, &run.shop, &run.orders);
    let mut violations = comparison.violations.clone();
    if settings.transaction && comparison.missing > 0 {
        let missing = comparison.missing;
        violations.push(format!(
            "{missing} pieces are missing, although each sale was one transaction"
        ));
    }
    violations.extend(timeline::violations(settings, &run.orders, &run.faults));
    violations.extend(run.keys_left.iter().map(|key| format!("key left: {key}")));
    if !run.status.success() {
        violations.push(format!("k6 ended with {}: see k6.txt", run.status));
    }
    let report = Report {
        settings,
        run: &run,
        comparison: &comparison,
        violations: &violations,
        load_average,
    };
    report.save();
    print!("{report}");
    let to = settings.output.display();
    println!("\n{to}/{REPORT_FILE}");
    println!(
        "requests={} sold={} stock={} duplicates={}",
        run.orders.len(),
        comparison.sold,
        comparison.stock,
        comparison.duplicates
    );
    if violations.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str) -> Option<Settings> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        parse(&words)
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        for line in [
            "--vus 0",
            "--vus -1",
            "--vus",
            "--seconds 0",
            "--seconds 18446744073709551615",
            "--products 0",
            "--products 9921",
            "--chaos --nonsense",
            "--transaction --without-locks",
            "--without-locks --transaction",
        ] {
            assert!(read(line).is_none(), "{line}");
        }
        let read = read("--chaos --vus 7 --seconds 9 --products 3").expect("it can be read");
        assert_eq!((read.vus, read.products, read.chaos), (7, 3, true));
        assert_eq!(read.hold, Duration::from_secs(9));
    }
}

//! The examples, the programs in `scripts`, the documentation, and the harness itself.

mod chaos;
mod cron;
mod cron_storm;
mod examples_check;
mod examples_crash;
mod examples_cron;
mod examples_lock;
mod examples_payments;
mod examples_quickstart;
mod harness;
mod newcomer;
mod page_code;
pub(crate) mod pages;

/// Reads the last line of a program's output, such as `ticks=5 runs=5 skips=10`.
#[track_caller]
pub(crate) fn numbers(output: &[String]) -> Vec<(&str, i64)> {
    let last = output.last().expect("the program printed nothing");
    let numbers = last.split(' ').map(|word| {
        let (name, number) = word.split_once('=')?;
        Some((name, number.parse().ok()?))
    });
    let numbers: Option<_> = numbers.collect();
    numbers.unwrap_or_else(|| panic!("the last line has no numbers:\n{}", output.join("\n")))
}

//! Row 4: 32 tasks of one process want the same lock.

use std::time::Duration;

use lock_benches::clients::Contender;
use lock_benches::contention::{Acquisitions, Contention, contend};
use lock_benches::exclusion::Detector;
use lock_benches::figures::{count, integer, number, percent, rate, time};
use lock_benches::report::Report;
use lock_benches::results::{Column, Results, in_turns, print_table};
use lock_benches::servers::CommandCounter;

use crate::setup::Setup;

const CONTENDERS: [(Contender, usize); 7] = [
    (Contender::Ours, 5),
    (Contender::Rslock, 5),
    (Contender::RslockQuick, 5),
    (Contender::TokioMutex, 5),
    (Contender::RawQueued, 5),
    (Contender::Redlock, 2),
    (Contender::DistributedLockRedis, 2),
];

pub(crate) struct Round {
    pub(crate) acquisitions: Acquisitions,
    /// Commands to all servers for each acquisition.
    pub(crate) commands: f64,
}

pub(crate) async fn no_hold_time(setup: &mut Setup, report: &mut Report) {
    let title = "4. 32 tasks, one lock";
    let results = measure(title, setup).await;
    // By default, one task of `rslock` gets the lock again and again while the others sleep. With short pauses,
    // `rslock` is fairer and slower.
    report
        .compare(&format!("{title}: locks/s"), rate, &results, lock_rate)
        .at_least_times(40.0, Contender::Rslock)
        .at_least_times(40.0, Contender::RslockQuick);
    report
        .compare(&format!("{title}: commands"), count, &results, commands)
        .at_most(1.0);
    report
        .compare(&format!("{title}: p99 wait"), time, &results, |result| {
            result.median(|round| round.acquisitions.wait(99))
        })
        .at_most_times(0.1, Contender::Rslock)
        .at_most_times(0.1, Contender::RslockQuick);
    report
        .compare(
            &format!("{title}: unfairness"),
            percent,
            &results,
            |result| result.median(|round| round.acquisitions.unfairness()),
        )
        .at_most(0.1);
    check_exclusion(title, &results, report);
}

async fn measure(title: &str, setup: &mut Setup) -> Vec<Results<Round>> {
    let contention = Contention {
        tasks: 32,
        hold_time: Duration::ZERO,
        time: Duration::from_secs(1),
    };
    let results = in_turns(&CONTENDERS, async |contender, _| {
        let counter = setup.counter(contender).await;
        let client = setup.client(contender).await;
        let detector = Detector::for_process();
        CommandCounter::reset(&setup.fleet);
        let acquisitions = contend(&client, contender.name(), contention, &detector).await;
        let commands = counter.count(&setup.fleet) / acquisitions.total();
        setup.clean_up(&client).await;
        Round {
            acquisitions,
            commands,
        }
    })
    .await;
    print_results(
        title,
        &results,
        &[
            ("p50 wait", &|result| {
                time(result.median(|round| round.acquisitions.wait(50)))
            }),
            ("p99 wait", &|result| {
                time(result.median(|round| round.acquisitions.wait(99)))
            }),
        ],
    );
    results
}

/// Prints a table with some additional columns.
pub(crate) fn print_results(title: &str, results: &[Results<Round>], more: &[Column<'_, Round>]) {
    let mut columns: Vec<Column<'_, Round>> = vec![
        ("locks/s", &|result| rate(lock_rate(result))),
        ("commands for each", &|result| count(commands(result))),
        ("longest wait", &|result| time(longest_wait(result))),
        ("locks of each task", &|result| {
            let last = result.rounds.last();
            let (min, max) = last.map_or((0, 0), |round| round.acquisitions.range());
            format!("{min}–{max}")
        }),
        ("tasks without a lock", &|result| {
            integer(result.median(|round| round.acquisitions.starved()))
        }),
        ("two holders", &|result| integer(overlaps(result))),
        ("failures", &|result| {
            result.failures(|round| &round.acquisitions.failures)
        }),
    ];
    columns.extend(more);
    print_table(title, results, &columns);
}

pub(crate) fn lock_rate(result: &Results<Round>) -> f64 {
    result.median(|round| round.acquisitions.rate())
}

pub(crate) fn commands(result: &Results<Round>) -> f64 {
    result.median(|round| round.commands)
}

/// The longest wait of all rounds, in seconds.
pub(crate) fn longest_wait(result: &Results<Round>) -> f64 {
    result.max(|round| round.acquisitions.wait(100))
}

fn overlaps(result: &Results<Round>) -> f64 {
    result.sum(|round| number(round.acquisitions.overlaps))
}

/// There must never be two holders at the same time. Otherwise the other figures mean nothing.
pub(crate) fn check_exclusion(title: &str, results: &[Results<Round>], report: &mut Report) {
    report
        .compare(&format!("{title}: two holders"), integer, results, overlaps)
        .at_most(0.0);
}

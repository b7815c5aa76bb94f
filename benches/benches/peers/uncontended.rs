//! Rows 1 to 3, and 16: each task has its own keys.

use std::time::Duration;

use lock_benches::clients::Contender;
use lock_benches::cycles::{Cycles, Load, cycles};
use lock_benches::figures::{integer, number, rate, time};
use lock_benches::report::Report;
use lock_benches::results::{Results, in_turns, print_table};
use lock_tests::version::native_release;

use crate::setup::{NODES, Setup};

/// [`background`] relies on the order of the first two.
const CONTENDERS: [(Contender, usize); 7] = [
    (Contender::OursRun, 15),
    (Contender::OursBackground, 15),
    (Contender::RawMajority, 15),
    (Contender::RawAll, 3),
    (Contender::Rslock, 15),
    (Contender::Redlock, 1),
    (Contender::DistributedLockRedis, 1),
];

const ONE_TASK: Load = Load {
    tasks: 1,
    time: Duration::from_millis(150),
};

const MANY_TASKS: Load = Load {
    tasks: 64,
    time: Duration::from_millis(250),
};

/// How late each answer is in row 16.
const DISTANCE: Duration = Duration::from_micros(500);

struct Round {
    cycles: Cycles,
    leftover_keys: f64,
}

pub(crate) async fn one_task(setup: &mut Setup, report: &mut Report) {
    let results = measure("1. one task", setup, ONE_TASK, report).await;
    report
        .compare("1. one task: median cycle", time, &results, median_cycle)
        .at_most_times(1.05, Contender::RawMajority);
    report
        .compare("1. one task: p99", time, &results, |result| {
            result.median(|round| round.cycles.cycle(99))
        })
        .at_most_times(1.0 / 3.0, Contender::Rslock);
}

pub(crate) async fn many_tasks(setup: &mut Setup, report: &mut Report) {
    let results = measure("2. 64 tasks", setup, MANY_TASKS, report).await;
    report
        .compare("2. 64 tasks: cycles/s", rate, &results, cycle_rate)
        .at_least_times(
            if native_release().is_some() { 2.0 } else { 1.5 },
            Contender::RawMajority,
        )
        .at_least_times(1.4, Contender::Rslock);
    report
        .compare("2. 64 tasks: client CPU", time, &results, client_cpu)
        .at_most_times(0.5, Contender::RawMajority);
}

pub(crate) async fn one_node(report: &mut Report) {
    let mut setup = Setup::start(1).await;
    let results = measure("3. one node, 64 tasks", &mut setup, MANY_TASKS, report).await;
    report
        .compare(
            "3. one node, 64 tasks: cycles/s",
            rate,
            &results,
            cycle_rate,
        )
        .at_least_times(1.3, Contender::RawMajority);
    let results = measure("3. one node, one task", &mut setup, ONE_TASK, report).await;
    report
        .compare(
            "3. one node, one task: median cycle",
            time,
            &results,
            median_cycle,
        )
        .at_most_times(1.1, Contender::RawMajority);
    let name = "3. one node, one task, background: median cycle";
    report
        .compare(name, time, background(&results), median_cycle)
        .at_most_times(1.1, Contender::Rslock);
}

pub(crate) async fn far_away(report: &mut Report) {
    // The goals of `background`, as multiples of rslock.
    for (nodes, label, most_time, least_rate) in [
        (1, "one node", 0.6, Some(2.5)),
        (NODES, "five nodes", 0.65, None),
    ] {
        let mut setup = Setup::far_away(nodes, DISTANCE).await;

        let title = format!("16. {label} 0.5 ms away, one task");
        let results = measure(&title, &mut setup, ONE_TASK, report).await;
        let name = format!("{title}: median cycle");
        report
            .compare(&name, time, &results, median_cycle)
            .at_most_times(1.05, Contender::RawMajority);
        let name = format!("{title}, background: median cycle");
        report
            .compare(&name, time, background(&results), median_cycle)
            .at_most_times(most_time, Contender::Rslock);

        let title = format!("16. {label} 0.5 ms away, 64 tasks");
        let results = measure(&title, &mut setup, MANY_TASKS, report).await;
        report
            .compare(&format!("{title}: cycles/s"), rate, &results, cycle_rate)
            .at_least_times(1.0, Contender::RawMajority);
        if let Some(least_rate) = least_rate {
            let name = format!("{title}, background: cycles/s");
            report
                .compare(&name, rate, background(&results), cycle_rate)
                .at_least_times(least_rate, Contender::Rslock);
        }
    }
}

/// Puts `background` first, so that a goal applies to it.
fn background(results: &[Results<Round>]) -> &[Results<Round>] {
    &results[1..]
}

fn median_cycle(result: &Results<Round>) -> f64 {
    result.median(|round| round.cycles.cycle(50))
}

fn cycle_rate(result: &Results<Round>) -> f64 {
    result.median(|round| round.cycles.rate())
}

fn client_cpu(result: &Results<Round>) -> f64 {
    result.median(|round| round.cycles.client_cpu())
}

fn leftover_keys(result: &Results<Round>) -> f64 {
    result.max(|round| round.leftover_keys)
}

/// Prints the table of one case, and adds the goal that this library leaves no key.
async fn measure(
    title: &str,
    setup: &mut Setup,
    load: Load,
    report: &mut Report,
) -> Vec<Results<Round>> {
    let results = in_turns(&CONTENDERS, async |contender, _| {
        let client = setup.client(contender).await;
        Round {
            cycles: cycles(&client, &setup.fleet, contender.name(), load).await,
            leftover_keys: number(setup.clean_up(&client).await),
        }
    })
    .await;
    print_table(
        title,
        &results,
        &[
            ("median cycle", &|result| time(median_cycle(result))),
            ("p99", &|result| {
                time(result.median(|round| round.cycles.cycle(99)))
            }),
            ("cycles/s", &|result| rate(cycle_rate(result))),
            ("client CPU", &|result| time(client_cpu(result))),
            ("server CPU", &|result| {
                time(result.median(|round| round.cycles.server_cpu()))
            }),
            ("leftover keys", &|result| integer(leftover_keys(result))),
            ("failures", &|result| {
                result.failures(|round| &round.cycles.failures)
            }),
        ],
    );
    for (way, results) in [("", &results[..]), (", background", background(&results))] {
        let name = format!("{title}{way}: leftover keys");
        report
            .compare(&name, integer, results, leftover_keys)
            .at_most(0.0);
    }
    results
}

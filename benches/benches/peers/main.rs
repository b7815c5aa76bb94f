//! Compares this library with other libraries. `docs/design/benchmarks.md` shows the results.
//!
//! Run it with `scripts/bench`. Each benchmark has a number: `scripts/bench --rows 4,6` runs two of them.
//! The script also has names for groups of them.
//!
//! In most rows, the contenders take turns, and each figure is the median of all rounds. An error of another library never stops the
//! run.

mod busy;
mod cancelled;
mod degraded;
mod fenced;
mod one_process;
mod overload;
mod processes;
mod sale;
mod setup;
mod slow_node;
mod stopped_nodes;
mod uncontended;

use std::time::Instant;

use lock_benches::machine::load;
use lock_benches::processes::{CHILD, run_child};
use lock_benches::report::Report;
use setup::{NODES, Setup};

const ROWS: [u8; 24] = [
    1, 2, 3, 4, 6, 7, 10, 11, 12, 13, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28,
];

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.split_first() {
        Some((first, rest)) if first == CHILD => runtime().block_on(run_child(rest)),
        _ => runtime().block_on(run(&rows(&arguments))),
    }
}

fn runtime() -> tokio::runtime::Runtime {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build();
    runtime.expect("cannot start the runtime")
}

/// Returns the selected rows. Other arguments are ignored, because Cargo adds some.
fn rows(arguments: &[String]) -> Vec<u8> {
    let mut arguments = arguments.iter();
    if !arguments.any(|argument| argument == "--rows") {
        return ROWS.into();
    }
    let row = |text: &str| match text.trim().parse() {
        Ok(row) if ROWS.contains(&row) => row,
        _ => panic!("--rows takes some of {ROWS:?}, separated by commas, not {text:?}"),
    };
    let list = arguments.next().map_or_default(String::as_str);
    list.split(',').map(row).collect()
}

async fn run(rows: &[u8]) {
    let started = Instant::now();
    let mut setup = Setup::start(NODES).await;
    let mut report = Report::default();
    println!("{}\n", setup.description());
    for &row in rows {
        let row_started = Instant::now();
        let (setup, report) = (&mut setup, &mut report);
        match row {
            1 => uncontended::one_task(setup, report).await,
            2 => uncontended::many_tasks(setup, report).await,
            3 => uncontended::one_node(report).await,
            4 => one_process::no_hold_time(setup, report).await,
            6 => processes::run(setup, report).await,
            7 => slow_node::run(report).await,
            10 => stopped_nodes::minority(report).await,
            11 => stopped_nodes::majority(report).await,
            12 => cancelled::run(setup, report).await,
            13 => fenced::run(setup, report).await,
            15 => busy::run(report).await,
            16 => uncontended::far_away(report).await,
            17 => sale::run(report).await,
            18 => sale::capacity().await,
            19 => degraded::no_database::run(report).await,
            20 => degraded::slow_first_node::run(report).await,
            21 => degraded::no_redis::run(report).await,
            22 => degraded::late_replica::run(report).await,
            23 => degraded::semaphore::uneven_load().await,
            24 => degraded::semaphore::slow_first_node(report).await,
            25 => overload::pause(report).await,
            26 => overload::surge(report).await,
            27 => overload::variants(report).await,
            28 => overload::shared_server(report).await,
            _ => unreachable!("`rows` has checked the numbers"),
        }
        println!("(row {row}: {:.0?})\n", row_started.elapsed());
    }
    println!("{report}");
    println!(
        "{:.0?} for all rows; load average at the end: {}",
        started.elapsed(),
        load()
    );
}

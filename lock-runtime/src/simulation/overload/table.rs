//! Checks each kind of call with each body and each fault. `scripts/prove` runs the whole table, and CI a sample.

use super::fleet::{self, Ending, Fleet};
use super::kind::Kind;
use super::{NORMAL_LOAD, SECOND, began_in, phases, successes_in};
use crate::simulation::network::Slowdown;

const SHORT: u64 = 20;
const LONG: u64 = 2 * SECOND;
const RENEWED: u64 = 4 * SECOND;

/// When the fault begins. Even the longest bodies are ending by then.
const START: u64 = RENEWED + SECOND;

/// How long after the fault calls may still fail.
const RECOVERY: u64 = 20 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Pause,
    Surge,
    /// One process gets its responses after `node_timeout`.
    LateResponses,
}

/// Runs one cell, and returns the conditions that it violates.
fn problems(kind: Kind, body: u64, fault: Fault) -> Vec<String> {
    let mut fleet = Fleet {
        kind,
        body,
        ..Fleet::default()
    };
    let (length, load) = match fault {
        Fault::Pause => (SECOND, NORMAL_LOAD),
        Fault::Surge => (15 * SECOND, 200),
        Fault::LateResponses => (10 * SECOND, NORMAL_LOAD),
    };
    let time = START..START + length;
    match fault {
        Fault::Pause => fleet.servers.pause = time.clone(),
        Fault::Surge => {}
        Fault::LateResponses => {
            fleet.servers.slowdown = Some(Slowdown {
                time: time.clone(),
                delay: 600..=600,
                client: Some(0),
            });
        }
    }
    let recovered = time.end + RECOVERY..time.end + RECOVERY + 5 * SECOND;
    let steps = [
        (START, NORMAL_LOAD),
        (length, load),
        (recovered.end - time.end, NORMAL_LOAD),
    ];
    let report = fleet::run(&fleet, &phases(steps));

    let lost_jobs = report.jobs.iter().filter(|job| !job.has_succeeded());
    let lost_calls = report
        .calls
        .iter()
        .filter(|call| call.ending == Ending::Lost);
    let lost = lost_jobs.chain(lost_calls).count();
    let afterwards = began_in(&report, &recovered);
    let succeeded = afterwards
        .iter()
        .filter(|call| call.has_succeeded())
        .count()
        * 100
        / afterwards.len().max(1);
    // Calls that end earlier got their locks before the fault.
    let served = successes_in(&report, &(time.start + body..time.end + body));
    let capacity = fleet.capacity();
    let share = served * SECOND * 100 / (length * capacity);
    let cell = format!("{kind:?}, {body} ms, {fault:?}");
    println!(
        "{cell}: served {share}% of {capacity}/s, then {succeeded}% succeeded; {lost} lost; {} of {} retries ran again",
        report.repeated.len(),
        report.retries,
    );

    let conditions = [
        (lost == 0, "a held lock was lost"),
        (report.repeated.is_empty(), "finished work ran again"),
        (
            report.retries > 0 || !kind.runs_once(),
            "no call was retried",
        ),
        (succeeded >= 95, "the fleet did not recover"),
        (
            share >= 40 || fault != Fault::Surge,
            "too few calls were served",
        ),
    ];
    let violated = conditions.into_iter().filter(|(holds, _)| !holds);
    violated
        .map(|(_, problem)| problem)
        .chain(report.violations.first().map(String::as_str))
        .map(|problem| format!("{cell}: {problem}"))
        .collect()
}

fn assert_cells(kind: Kind, bodies: &[u64], faults: &[Fault]) {
    let mut found = Vec::new();
    for &body in bodies {
        for &fault in faults {
            found.extend(problems(kind, body, fault));
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[cfg(feature = "remember")]
#[test]
fn results_survive_a_surge() {
    assert_cells(Kind::Remember, &[LONG], &[Fault::Surge]);
}

#[test]
fn jobs_survive_a_pause() {
    assert_cells(Kind::Job, &[RENEWED], &[Fault::Pause]);
}

#[test]
fn held_locks_survive_a_wave_of_releases() {
    assert_cells(Kind::SeveralKeys, &[LONG], &[Fault::Surge]);
}

mod long {
    use super::*;

    fn assert_row(kind: Kind) {
        let faults = [Fault::Pause, Fault::Surge, Fault::LateResponses];
        assert_cells(kind, &[SHORT, LONG, RENEWED], &faults);
    }

    #[test]
    fn plain() {
        assert_row(Kind::Plain);
    }

    #[test]
    fn fenced() {
        assert_row(Kind::Fenced);
    }

    #[test]
    fn several_keys() {
        assert_row(Kind::SeveralKeys);
    }

    #[test]
    fn permits() {
        assert_row(Kind::Permits);
    }

    #[test]
    fn nested() {
        assert_row(Kind::Nested);
    }

    #[test]
    fn job() {
        assert_row(Kind::Job);
    }

    #[cfg(feature = "remember")]
    #[test]
    fn remember() {
        assert_row(Kind::Remember);
    }

    #[cfg(feature = "remember")]
    #[test]
    fn point_of_no_return() {
        assert_row(Kind::NoReturn);
    }
}

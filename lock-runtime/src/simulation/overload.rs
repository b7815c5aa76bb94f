//! Checks that a pause of the servers or a surge of calls does not become an outage. All times are simulated
//! milliseconds, so the results do not depend on the machine.

mod fleet;
mod kind;
mod latency;
mod table;

use std::ops::Range;

use fleet::{Call, Ending, Fleet, Phase, Report, WAIT};

const SECOND: u64 = 1_000;

/// When the pause or the surge begins.
const START: u64 = 2 * SECOND;

/// The load before and after a surge, in percent of the capacity.
const NORMAL_LOAD: u64 = 60;

#[test]
fn the_fleet_recovers_from_a_short_pause() {
    assert_recovers_from_pause(Fleet::default(), SECOND / 2, 60);
}

#[test]
fn the_fleet_recovers_from_a_long_pause_under_high_load() {
    assert_recovers_from_pause(Fleet::default(), 2 * SECOND, 80);
}

#[test]
fn a_fleet_with_long_calls_recovers_from_a_pause() {
    assert_recovers_from_pause(with_body(2 * SECOND, 1), 2 * SECOND, 60);
}

#[test]
fn a_rising_surge_is_served() {
    assert_serves_surge(&Fleet::default(), &[(5 * SECOND, 130), (5 * SECOND, 300)]);
}

#[test]
fn a_sudden_surge_is_served() {
    assert_serves_surge(&Fleet::default(), &[(8 * SECOND, 300)]);
}

#[test]
fn a_surge_of_long_calls_is_served() {
    assert_serves_surge(&with_body(2 * SECOND, 3), &[(12 * SECOND, 300)]);
}

#[test]
fn a_surge_of_calls_with_renewals_is_served() {
    assert_serves_surge(&with_body(4 * SECOND, 1), &[(16 * SECOND, 300)]);
}

#[test]
fn a_surge_is_reproducible() {
    let run = || fleet::run(&Fleet::default(), &phases([(SECOND / 2, 300)]));
    assert_eq!(run(), run());
}

fn with_body(body: u64, nodes: usize) -> Fleet {
    Fleet {
        nodes,
        body,
        ..Fleet::default()
    }
}

fn assert_recovers_from_pause(mut fleet: Fleet, length: u64, load: u64) {
    fleet.servers.pause = START..START + length;
    let recovered = START + length + 3 * SECOND;
    // A lock that cannot be renewed has expired by then.
    let end = recovered + 6 * SECOND;
    let report = fleet::run(&fleet, &phases([(end, load)]));
    print_timeline(&report, end);
    assert_eq!(report.violations.first(), None);

    for second in seconds(recovered..end) {
        let calls = began_in(&report, &second);
        let succeeded = calls.iter().filter(|call| call.has_succeeded()).count();
        assert!(
            succeeded > 0 && succeeded * 100 >= calls.len() * 95,
            "of {} calls that began in {second:?}, only {succeeded} succeeded",
            calls.len()
        );
    }
    assert_fails_safely(&report);
}

/// Each step of the surge has a length and a load.
fn assert_serves_surge(fleet: &Fleet, steps: &[(u64, u64)]) {
    let recovery = WAIT + 5 * SECOND + 2 * fleet.body;
    let capacity = fleet.capacity();
    let before = [(START, NORMAL_LOAD)];
    let after = [(recovery + 2 * SECOND, NORMAL_LOAD)];
    let phases = phases([&before, steps, &after].concat());
    let after = &phases[phases.len() - 1].time;
    let report = fleet::run(fleet, &phases);
    print_timeline(&report, after.end);
    assert_eq!(report.violations.first(), None);

    for Phase { time, load } in &phases[1..=steps.len()] {
        let served = successes_in(&report, time) * SECOND / (time.end - time.start);
        println!("{served} calls/s at {load}% load");
        assert!(
            served * 10 >= capacity * 6,
            "at {load}% load, only {served} of {capacity} calls/s succeeded"
        );
    }
    assert_fails_safely(&report);
    for call in report.calls.iter().filter(|call| !call.has_succeeded()) {
        assert!(
            call.latency() <= WAIT + 3 * SECOND,
            "{call:?} failed too late"
        );
    }
    for call in &report.calls {
        let held = call.ended - call.acquired.unwrap_or(call.ended);
        assert!(held <= fleet.body + 260, "{call:?} waited for its release");
    }

    let normal = began_in(&report, &(0..START - SECOND / 4));
    let recovered = began_in(&report, &(after.start + recovery..after.end));
    assert_eq!(recovered.iter().find(|call| !call.has_succeeded()), None);
    for percentile in [50, 95] {
        let (was, is) = (
            latency(&normal, percentile),
            latency(&recovered, percentile),
        );
        assert!(
            is <= was * 3 / 2,
            "the p{percentile} latency was {was} ms before the surge, and is still {is} ms"
        );
    }
}

/// Asserts that no held lock was lost, and that each call that failed did so with `NoQuorum`.
fn assert_fails_safely(report: &Report) {
    let lost = report.jobs.iter().find(|job| !job.has_succeeded());
    assert_eq!(lost, None, "a held lock was lost");
    for call in report.calls.iter().filter(|call| !call.has_succeeded()) {
        assert_eq!(call.ending, Ending::NoQuorum, "{call:?}");
    }
}

/// Turns lengths and loads into consecutive phases.
fn phases(steps: impl IntoIterator<Item = (u64, u64)>) -> Vec<Phase> {
    let mut end = 0;
    let phase = |(length, load)| {
        end += length;
        let time = end - length..end;
        Phase { time, load }
    };
    steps.into_iter().map(phase).collect()
}

fn seconds(time: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let count = (time.end - time.start).div_ceil(SECOND);
    let starts = (0..count).map(move |second| time.start + second * SECOND);
    starts.map(|start| start..start + SECOND)
}

fn began_in(report: &Report, time: &Range<u64>) -> Vec<Call> {
    let calls = report.calls.iter().copied();
    calls.filter(|call| time.contains(&call.began)).collect()
}

fn successes_in(report: &Report, time: &Range<u64>) -> u64 {
    let successes = report.calls.iter().filter(|call| call.has_succeeded());
    successes.filter(|call| time.contains(&call.ended)).count() as u64
}

fn latency(calls: &[Call], percentile: usize) -> u64 {
    let mut latencies: Vec<_> = calls.iter().map(Call::latency).collect();
    latencies.sort_unstable();
    let index = latencies.len().saturating_sub(1) * percentile / 100;
    latencies.get(index).copied().unwrap_or(0)
}

fn print_timeline(report: &Report, end: u64) {
    println!("second  successes | calls that began  failed  p50 ms  max ms");
    for second in seconds(0..end) {
        let calls = began_in(report, &second);
        println!(
            "{:6} {:10} | {:16} {:7} {:7} {:7}",
            second.start / SECOND,
            successes_in(report, &second),
            calls.len(),
            calls.iter().filter(|call| !call.has_succeeded()).count(),
            latency(&calls, 50),
            latency(&calls, 100),
        );
    }
    let failures = report.calls.iter().filter(|call| !call.has_succeeded());
    let slowest = failures.map(Call::latency).max().unwrap_or(0);
    println!("the slowest failure took {slowest} ms");
    let lost = report.jobs.iter().filter(|job| !job.has_succeeded());
    println!(
        "{} of {} held locks were lost",
        lost.count(),
        report.jobs.len()
    );
}

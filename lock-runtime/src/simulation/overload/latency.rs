//! Checks servers that are slow for a reason other than the fleet's load, so that sending less would not help.

use std::ops::RangeInclusive;

use super::fleet::{self, Fleet, Report, WAIT};
use super::{SECOND, START, assert_fails_safely, began_in, phases, print_timeline};
use crate::simulation::network::Slowdown;

const END: u64 = START + 10 * SECOND;

/// The longest round trip without a slowdown.
const ROUND_TRIP: u64 = 10;

/// 60 calls per second with a short body.
const LOAD: u64 = 24;

/// Two clients whose calls make a single attempt, on one or three nodes.
fn small_fleet(seed: u64) -> Fleet {
    Fleet {
        seed,
        clients: 2,
        nodes: if seed.is_multiple_of(2) { 1 } else { 3 },
        wait: 0,
        ..Fleet::default()
    }
}

fn run(mut fleet: Fleet, delay: RangeInclusive<u64>, load: u64) -> Report {
    let time = START..END;
    fleet.servers.slowdown = Some(Slowdown {
        time,
        delay,
        client: None,
    });
    let end = END + 3 * SECOND;
    let report = fleet::run(&fleet, &phases([(end, load)]));
    println!("{fleet:?}");
    print_timeline(&report, end);
    assert_eq!(report.violations.first(), None);
    assert_fails_safely(&report);
    let afterwards = began_in(&report, &(END + 2 * SECOND..end));
    assert_ne!(afterwards.len(), 0);
    assert_eq!(afterwards.iter().find(|call| !call.has_succeeded()), None);
    report
}

#[test]
fn no_call_is_delayed_or_rejected_without_a_timeout() {
    for delay in [20..=150, 120..=120, 0..=235] {
        for seed in 0..2 {
            for call in run(small_fleet(seed), delay.clone(), LOAD).calls {
                let latest = call.began + delay.end() + ROUND_TRIP;
                assert!(call.acquired.is_some_and(|at| at <= latest), "{call:?}");
            }
        }
    }
}

#[test]
fn most_calls_succeed_if_some_responses_time_out() {
    for seed in 0..4 {
        let report = run(small_fleet(seed), 15..=265, LOAD);
        let calls = began_in(&report, &(START..END));
        let succeeded = calls.iter().filter(|call| call.has_succeeded()).count();
        let percent = succeeded * 100 / calls.len();
        println!("{percent}% succeeded");
        assert!(percent >= 70);
    }
}

#[test]
fn calls_fail_soon_after_their_wait_if_all_responses_time_out() {
    let fleet = Fleet {
        clients: 1,
        wait: WAIT,
        ..small_fleet(0)
    };
    for call in run(fleet, 350..=350, 60).calls {
        assert!(call.latency() <= WAIT + 3 * SECOND, "{call:?}");
    }
}

#[test]
fn running_functions_survive_late_renewals() {
    for delay in [300..=800, 800..=800, 1_200..=1_200] {
        for seed in 0..2 {
            let fleet = Fleet {
                body: END,
                ..small_fleet(seed)
            };
            let calls = began_in(&run(fleet, delay.clone(), 60), &(0..START));
            assert!(calls.len() > 50);
            assert_eq!(calls.iter().find(|call| !call.has_succeeded()), None);
        }
    }
}

//! A deterministic simulation with random faults. Each run, or *world*, is derived from a seed, so failures are
//! reproducible.
//!
//! The clients run this crate's real code, and only their nodes are simulated. Nodes crash, lose data and have
//! inaccurate clocks. Connections delay messages, lose them and break. A client can be paused between any two tasks.
//! In some worlds, the servers have a limited service rate, which [`overload`] exceeds.
//!
//! `LOCK_SEED=17` runs one seed per kind of world, and prints its complete log if it fails. `LOCK_SEED=0..100000` runs
//! a range. Tests with fixed seeds ignore the variable. `LOCK_DIGESTS=1` prints a digest of each world's log, which
//! shows whether a restructuring has changed the protocol.

#![cfg_attr(not(feature = "remember"), allow(dead_code))]

mod client;
mod clock;
mod coverage;
mod jobs;
mod network;
mod node;
mod overload;
mod pipeline;
mod recorder;
mod results;
mod rng;
mod scenario;
mod server;
mod workload;
mod world;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use coverage::Coverage;
use scenario::{BACKGROUND, JOBS, Mutant, NEW_DEPLOYMENTS, OPERATOR_PAUSES, PERMITS};
use world::{Outcome, run};

/// The seeds of the plain-lock worlds to run if `LOCK_SEED` is not set. `scripts/prove` runs more.
const SEEDS: Range<u64> = 0..250;

/// How many lines from the end of a failed seed's log are printed when several seeds are run.
const PRINTED_LINES: usize = 60;

fn seeds_from_env() -> Option<Range<u64>> {
    let seeds = std::env::var("LOCK_SEED").ok()?;
    let parse = |seed: &str| {
        let seed = seed.parse::<u64>();
        seed.expect("LOCK_SEED is a seed, or a range like 0..1000")
    };
    Some(match seeds.split_once("..") {
        Some((from, to)) => parse(from)..parse(to),
        None => parse(&seeds)..parse(&seeds) + 1,
    })
}

fn print_digest(seed: u64, outcome: &Outcome) {
    let mut hash = DefaultHasher::new();
    for line in &outcome.log {
        line.to_string().hash(&mut hash);
    }
    println!("world {seed} {} {:x}", outcome.log.len(), hash.finish());
}

/// Runs the seeds in parallel on all CPUs. Returns the combined coverage and the outcomes of the seeds that failed.
fn run_all(seeds: &Range<u64>) -> (Coverage, Vec<(u64, Outcome)>) {
    let next = AtomicU64::new(seeds.start);
    let results = Mutex::new((Coverage::default(), Vec::new()));
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    let outcome = run(seed, None);
                    if std::env::var_os("LOCK_DIGESTS").is_some() {
                        print_digest(seed, &outcome);
                    }
                    let (coverage, failed) = &mut *results.lock().expect("results");
                    coverage.add_all(&outcome.coverage);
                    if !outcome.violations.is_empty() {
                        failed.push((seed, outcome));
                    }
                }
            });
        }
    });
    let (coverage, mut failed) = results.into_inner().expect("results");
    failed.sort_by_key(|(seed, _)| *seed);
    (coverage, failed)
}

/// Panics with the log of the first failed seed, if there is one.
fn assert_none_failed(failed: &[(u64, Outcome)], printed_lines: usize) {
    let Some((seed, outcome)) = failed.first() else {
        return;
    };
    let seeds: Vec<_> = failed.iter().map(|(seed, _)| seed).collect();
    let skipped = outcome.log.len().saturating_sub(printed_lines);
    let log: Vec<_> = outcome.log[skipped..]
        .iter()
        .map(ToString::to_string)
        .collect();
    // `LOCK_SEED` is relative to a test's first world, which is a multiple of a million. New deployments are replayed
    // by the test that starts at 0.
    let offset = if *seed < JOBS {
        *seed
    } else {
        seed % 1_000_000
    };
    panic!(
        "seeds {seeds:?} failed\nseed {seed}: {}\n{:?}\n{skipped} lines are not shown (LOCK_SEED={offset} shows them)\n{}",
        outcome.violations.join("; "),
        outcome.scenario,
        log.join("\n"),
    );
}

/// Runs the kind of world whose seeds start at `first`, and checks the coverage if more than one seed ran. The offsets
/// from `first` come from `LOCK_SEED`, or else from `default_seeds`.
fn run_worlds(first: u64, default_seeds: Range<u64>, assert_coverage: fn(&Coverage)) {
    let seeds = seeds_from_env().unwrap_or(default_seeds);
    let is_range = seeds.end - seeds.start > 1;
    let (coverage, failed) = run_all(&(first + seeds.start..first + seeds.end));
    println!("{coverage:?}");
    assert_none_failed(&failed, if is_range { PRINTED_LINES } else { usize::MAX });
    if is_range {
        assert_coverage(&coverage);
    }
}

#[test]
fn no_schedule_breaks_a_promise() {
    run_worlds(0, SEEDS, Coverage::assert_locks);
}

#[test]
fn no_new_deployment_breaks_a_promise() {
    let (_, failed) = run_all(&(NEW_DEPLOYMENTS + 1_700..NEW_DEPLOYMENTS + 1_900));
    assert_none_failed(&failed, PRINTED_LINES);
}

#[test]
fn no_schedule_runs_a_job_too_often() {
    run_worlds(JOBS, 0..150, Coverage::assert_jobs);
}

#[test]
fn rare_schedules_break_no_promise() {
    for seed in [
        // A paused client resumes in the last millisecond of its lease.
        25_671,
        // A forced release finds another client's partial grant on a node.
        26_732,
        // A job is refused before the end of its period, and granted after it.
        JOBS + 883,
        // A job's client is paused before its first request is sent.
        JOBS + 6_300,
        // One node gets a record twice, and the others lose it.
        JOBS + 35_768,
        // A client with a reduced window has been idle since its nodes restarted.
        PERMITS + 348,
        // Two renewals in a row are confirmed in the last millisecond of the lease.
        PERMITS + 48_423,
    ] {
        assert_none_failed(&run_all(&(seed..seed + 1)).1, PRINTED_LINES);
    }
}

#[cfg(feature = "remember")]
#[test]
fn no_schedule_gives_a_key_two_results() {
    run_worlds(scenario::RESULTS, 0..30, Coverage::assert_results);
}

#[cfg(feature = "remember")]
#[test]
fn no_moving_lock_repeats_a_result() {
    run_worlds(scenario::MOVING_LOCKS, 0..20, |_| {});
}

#[cfg(feature = "remember")]
#[test]
fn a_refusal_that_frees_the_lock_is_detected() {
    for seed in 0..5 {
        let violations = |mutant| {
            let scenario = scenario::Scenario::with_refused_result(seed, mutant);
            world::run_with(scenario, workload::holder_or_rival)
                .violations
                .join("; ")
        };
        assert_eq!(violations(None), "", "seed {seed}");
        let found = violations(Some(Mutant::RefusalsFreeTheLock));
        assert!(
            found.contains("although no lock was lost"),
            "seed {seed}: {found}"
        );
    }
}

#[cfg(feature = "remember")]
#[test]
fn a_retry_that_times_out_does_not_outbid_its_own_result() {
    for (seed, nodes) in (0..10).zip([1, 3].into_iter().cycle()) {
        let scenario = scenario::Scenario::with_lost_result(seed, nodes);
        let outcome = world::run_with(scenario, workload::holder_or_rival);
        assert_eq!(outcome.violations.first(), None, "seed {seed}");
        let count = |situation| outcome.coverage.count(situation);
        assert_eq!(
            count(coverage::Situation::UnconfirmedResult),
            1,
            "seed {seed}"
        );
        assert_eq!(count(coverage::Situation::FreshResult), 1, "seed {seed}");
    }
}

#[cfg(feature = "remember")]
#[test]
fn no_schedule_passes_a_point_of_no_return_twice() {
    run_worlds(scenario::MARKS, 0..30, Coverage::assert_marks);
}

#[cfg(feature = "remember")]
#[test]
fn wrong_marks_are_detected() {
    for (mutant, expected) in [
        (Mutant::MarksReplaceOthers, "twice"),
        (Mutant::RefusedMarksAreConfirmed, "twice"),
        (Mutant::DeletionsIgnoreTheToken, "twice"),
        (Mutant::DeletionsIgnoreTheToken, "nor a doubt"),
    ] {
        assert_detected(mutant, scenario::MARKS..scenario::MARKS + 100, expected);
    }
}

#[test]
fn no_schedule_exceeds_the_permits() {
    run_worlds(PERMITS, 0..40, Coverage::assert_permits);
}

#[test]
fn no_schedule_breaks_a_release_in_the_background() {
    run_worlds(BACKGROUND, 0..40, Coverage::assert_background);
}

#[test]
fn no_schedule_overlaps_a_holder_that_was_paused() {
    run_worlds(OPERATOR_PAUSES, 0..60, Coverage::assert_operator_pauses);
}

#[test]
fn a_resume_that_frees_the_key_is_detected() {
    let seeds = OPERATOR_PAUSES..OPERATOR_PAUSES + 60;
    assert_detected(Mutant::ResumeFreesTheKey, seeds, "two holders");
}

#[test]
fn wrong_permits_are_detected() {
    let seeds = || PERMITS..PERMITS + 100;
    assert_detected(Mutant::ReleasesFreeAnotherPermit, seeds(), "two holders");
    assert_detected(
        Mutant::SurveysHideFreePermits,
        seeds(),
        "did not get the lock",
    );
}

#[test]
fn a_release_in_the_background_that_is_not_completed_is_detected() {
    let mutant = Mutant::RepeatedReleasesDoNothing;
    let seeds = BACKGROUND..BACKGROUND + 20;
    assert_detected(mutant, seeds, "after its own release");
}

#[test]
fn a_seed_always_gives_the_same_world() {
    for seed in 0..10 {
        let (first, second) = (run(seed, None).log, run(seed, None).log);
        let difference = first.iter().zip(&second).find(|(one, other)| one != other);
        assert!(difference.is_none(), "seed {seed}: {difference:?}");
        assert_eq!(first.len(), second.len(), "seed {seed}");
        let is_next_equal = first == run(seed + 1, None).log;
        assert!(!is_next_equal, "seed {seed} and the next one are equal");
    }
}

/// Asserts that, with `mutant` enabled, at least one of the seeds reports a violation that contains `expected`.
fn assert_detected(mutant: Mutant, seeds: Range<u64>, expected: &str) {
    for seed in seeds.clone() {
        let violations = run(seed, Some(mutant)).violations;
        if let Some(violation) = violations
            .iter()
            .find(|violation| violation.contains(expected))
        {
            println!("{mutant:?}: seed {seed}: {violation}");
            return;
        }
    }
    panic!("no seed in {seeds:?} detects {mutant:?}");
}

#[test]
fn early_votes_of_restarted_nodes_are_detected() {
    assert_detected(Mutant::RestartedNodesVote, 0..400, "two holders");
    assert_detected(Mutant::RestartedNodesVoteEarly, 0..400, "two holders");
}

#[test]
fn lost_fencing_tokens_are_detected() {
    assert_detected(Mutant::FencesAreNotStored, 0..100, "does not grow");
}

#[test]
fn clocks_beyond_the_drift_are_detected() {
    assert_detected(Mutant::ClocksRunFast, 0..400, "two holders");
}

#[test]
fn wrong_records_of_jobs_are_detected() {
    for mutant in [
        Mutant::RecordsNeedTheLock,
        Mutant::OlderRecordsReplaceNewer,
        Mutant::RecordsAreLate,
    ] {
        assert_detected(mutant, JOBS..JOBS + 2_000, "too often");
    }
}

#[cfg(feature = "remember")]
#[test]
fn wrong_results_are_detected() {
    // To save time, each search starts at a seed that is likely to detect the mutant.
    for (mutant, first, expected) in [
        (Mutant::ResultsIgnoreTheFence, 297, "different results"),
        (Mutant::RefusedResultsAreConfirmed, 10, "different results"),
        (Mutant::GrantsHideTheResult, 12, "runs again"),
        (Mutant::GrantsReportTheSameFence, 0, "two values"),
        (Mutant::RecordsAreLate, 13, "runs again"),
        (Mutant::ClearingsDoNothing, 10, "a cleared result"),
    ] {
        assert_detected(
            mutant,
            scenario::RESULTS + first..scenario::RESULTS + 1_000,
            expected,
        );
    }
}

#[test]
fn releases_that_do_nothing_are_detected() {
    assert_detected(Mutant::ReleasesDoNothing, 0..20, "did not get the lock");
}

#[test]
fn releases_of_locks_of_other_owners_are_detected() {
    assert_detected(Mutant::ReleasesIgnoreTheOwner, 0..400, "two holders");
}

#[test]
fn a_force_release_that_deletes_the_lock_is_detected() {
    assert_detected(Mutant::ForceReleaseDeletesTheLock, 0..400, "two holders");
}

#[test]
fn a_force_release_that_does_nothing_is_detected() {
    let expected = "after the force release";
    assert_detected(Mutant::ForceReleaseDoesNothing, 201..480, expected);
}

#[test]
fn keys_that_never_expire_are_detected() {
    assert_detected(Mutant::KeysNeverExpire, 0..50, "still exists");
}

#[test]
fn false_reports_of_a_vanished_lock_are_detected() {
    assert_detected(Mutant::ReleasesRunTwice, 0..20, "a vanished lock");
    assert_detected(Mutant::RestartedNodesVote, 0..400, "a vanished lock");
}

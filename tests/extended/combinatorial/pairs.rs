//! Covers each pair of values. A pair with an event, a neighbour or a moment only counts if that really happened.

use super::choices::{Case, Choice, Value, all_values, draw, is_transaction, locks_rows};
use super::history::{MOMENT, Story};
use std::collections::BTreeSet;

type Pair = [Value; 2];

/// The estimate of [`may_happen`] is sometimes wrong, so the pairs that are still open get further cases.
const PASSES: u64 = 2;

/// In percent. Some pairs cannot happen, although [`may_happen`] expects them.
const LEAST_COVERAGE: usize = 99;

/// Whether this value has no effect unless the first call reaches its moment.
fn needs_moment((choice, value): Value) -> bool {
    let is = |other: Choice| choice == other as usize;
    is(Choice::Moment) || value > 0 && (is(Choice::Event) || is(Choice::Neighbour))
}

fn pairs_of(values: impl Iterator<Item = Value> + Clone) -> impl Iterator<Item = Pair> {
    let all = values.clone();
    let pairs = values.flat_map(move |last| all.clone().map(move |first| [first, last]));
    pairs.filter(|[first, last]| first.0 < last.0)
}

fn covered(case: Case, has_happened: bool) -> impl Iterator<Item = Pair> {
    pairs_of(
        case.values()
            .filter(move |value| has_happened || !needs_moment(*value)),
    )
}

fn has_happened(story: &Story) -> bool {
    let case = story.case;
    story.happened(MOMENT)
        && (case.is_simplest(Choice::Event) || story.happened(case.get(Choice::Event)))
}

/// Estimates whether the first call gets as far as its moment.
fn may_happen(case: &Case) -> bool {
    use Choice::*;
    let (moment, store) = (case.get(Moment), case.get(Store));
    if moment == "before" {
        return !case.has(Event, "the enclosing lock is lost");
    }
    let is_optional = locks_rows(store);
    let needs_redis = case.has(Nodes, "shared") && !(is_optional && case.is_simplest(Around));
    let has_database = !case.is_simplest(Store) || !case.is_simplest(Inside);
    let is_stopped = match case.get(Earlier) {
        "redis is away" => needs_redis,
        "the database is away" | "the database is read-only" => {
            has_database || case.has(Around, "transaction")
        }
        _ => false,
    };
    let tries_again = case.has(Around, "repeat") && !case.has(Clock, "ahead");
    if (is_stopped || case.has(Clock, "ahead")) && !tries_again {
        return false;
    }
    let statement = moment
        .strip_prefix("statement ")
        .map(|it| it.parse::<u8>().unwrap());
    if case.has(Around, "transaction") && !case.has(Kind, "permits") {
        return statement.is_some_and(|it| it <= 6);
    }
    let passes_point = !case.has(Body, "point")
        || !is_optional && !case.has(Kind, "keys") && case.is_simplest(Inside);
    let commits = passes_point && matches!(case.get(Body), "ok" | "slow" | "point" | "decline");
    let keeps_rows =
        is_optional || case.has(Kind, "once_per") || case.has(Inside, "redis = optional");
    let has_own_claim = case.has(Database, "postgres") && !keeps_rows;
    match (moment, statement) {
        ("middle" | "last step", _) => passes_point,
        ("after the commit", _) => has_database && commits,
        (_, Some(statement)) if commits && !is_transaction(store) && store != "redis" => {
            statement <= 14
        }
        (_, Some(statement)) => {
            statement <= 6 + 2 * u8::from(commits) + 2 * u8::from(has_own_claim)
        }
        _ => true,
    }
}

/// Cases that are expected to cover these pairs, and the pairs for which no case exists.
fn plan(mut open: BTreeSet<Pair>, seed: u64) -> (Vec<Case>, Vec<Pair>) {
    let (mut random, mut cases, mut impossible) =
        (fastrand::Rng::with_seed(seed), Vec::new(), Vec::new());
    let expected = |case: &Case| covered(*case, may_happen(case));
    while let Some(pair) = open.pop_last() {
        let is_wanted = |case: &Case| !pair.into_iter().any(needs_moment) || may_happen(case);
        let drawn = (0..12).map_while(|_| draw(&mut random, &pair, is_wanted));
        match drawn.max_by_key(|case| expected(case).filter(|it| open.contains(it)).count()) {
            Some(best) => {
                for pair in expected(&best) {
                    open.remove(&pair);
                }
                cases.push(best);
            }
            None => impossible.push(pair),
        }
    }
    (cases, impossible)
}

pub(super) fn cover(play: impl Fn(&[Case]) -> Vec<Story>) {
    let mut open: BTreeSet<Pair> = pairs_of(all_values()).collect();
    let mut possible = open.len();
    for seed in 0..PASSES {
        let (cases, impossible) = plan(open.clone(), seed);
        let stories = play(&cases);
        for pair in stories
            .iter()
            .flat_map(|it| covered(it.case, has_happened(it)))
        {
            open.remove(&pair);
        }
        if seed == 0 {
            possible -= impossible.iter().filter(|pair| open.remove(*pair)).count();
        }
        let happened = stories.iter().filter(|it| has_happened(it)).count();
        println!("the event happened in {happened} of {} cases", cases.len());
    }
    let done = possible - open.len();
    println!("{done} of {possible} pairs are covered");
    assert!(done * 100 >= possible * LEAST_COVERAGE, "open: {open:?}");
}

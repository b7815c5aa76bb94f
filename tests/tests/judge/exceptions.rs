//! When a rule does not hold. A page must state each exception.

use super::choices::{Case, Choice, is_transaction};
use super::history::Call;
use super::rules::Broken::{self, *};

pub(super) struct Exception {
    /// The page, and words that it has.
    pub(super) stated: (&'static str, &'static str),
    rules: &'static [Broken],
    applies: fn(Case, &[Call]) -> bool,
}

pub(super) const EXCEPTIONS: &[Exception] = &[
    Exception {
        stated: (
            "docs/guarantees.md",
            "A running server does not delete locks.",
        ),
        rules: &[PassesTwice, TwoAnswers, RunsAgain],
        applies: |case, calls| {
            is_in_redis(case, calls)
                && (case.meets("redis is empty") || case.has(Choice::Nodes, "separate"))
        },
    },
    Exception {
        stated: (
            "docs/cron.md",
            "Too few servers answered when the job ended.",
        ),
        rules: &[TwoAnswers, RunsAgain],
        applies: |case, calls| is_in_redis(case, calls) && case.meets("redis is away"),
    },
    Exception {
        stated: (
            "docs/cron.md",
            "The process died or was paused after the last step",
        ),
        rules: &[RunsAgain],
        applies: |case, _| case.meets("the process ends"),
    },
    Exception {
        stated: (
            "docs/cron.md",
            "| two periods, and at least a day | eight days",
        ),
        rules: &[RunsAgain],
        applies: |case, calls| {
            is_in_redis(case, calls)
                && case.has(Choice::Kind, "tick")
                && case.days() > 8
                && (!case.get(Choice::Around).ends_with("job")
                    || !case.is_simplest(Choice::Neighbour))
        },
    },
    Exception {
        stated: (
            "docs/transactions.md",
            "A process without `database` does not",
        ),
        rules: &[PassesTwice, TwoAnswers, RunsAgain],
        applies: |case, calls| {
            !case.is_simplest(Choice::Store) && calls.iter().any(|call| call.store == "redis")
        },
    },
    Exception {
        stated: ("docs/transactions.md", "never cancel `tx.begin()`"),
        rules: &[CommitsTwice],
        applies: |case, _| {
            let is_disturbed = ![Choice::Earlier, Choice::Event, Choice::Neighbour]
                .into_iter()
                .all(|it| case.is_simplest(it));
            case.has(Choice::Body, "cancel") && (case.has_ticks() || is_disturbed)
        },
    },
    Exception {
        stated: (
            "docs/guarantees.md",
            "A lock that could not be released can cause `Busy`",
        ),
        rules: &[BusyWithoutHolder],
        applies: |case, calls| {
            case.meets("redis is away") && calls.iter().any(Call::is_busy_in_redis)
        },
    },
];

/// Whether only Redis knows that the work is done, or has the mark.
fn is_in_redis(case: Case, calls: &[Call]) -> bool {
    let has_mark_there = |call: &Call| is_transaction(call.store) && call.has_passed();
    case.is_simplest(Choice::Store) || calls.iter().any(has_mark_there)
}

/// The number of the first exception that applies.
pub(super) fn excusing(rule: Broken, case: Case, calls: &[Call]) -> Option<usize> {
    EXCEPTIONS
        .iter()
        .position(|it| it.rules.contains(&rule) && (it.applies)(case, calls))
}

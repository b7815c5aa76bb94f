//! When a rule does not hold. A page must state each exception, and it applies only if its cause is in the history.

use super::choices::{Choice, is_transaction, locks_rows};
use super::history::{Call, MOMENT, SECOND_JOB, Span, Story};
use super::rules::Broken::{self, *};
use super::rules::overlapped;

pub(super) struct Exception {
    /// The page and the heading under which users read about it.
    pub(super) stated: (&'static str, &'static str),
    rules: &'static [Broken],
    applies: fn(&Story) -> bool,
}

pub(super) const EXCEPTIONS: &[Exception] = &[
    Exception {
        stated: (
            "docs/guide/guarantees.md",
            "Conditions for mutual exclusion",
        ),
        rules: &[PassesTwice, TwoAnswers, RunsAgain],
        applies: |story| {
            let is_forgotten = |call: &Call| {
                call.has_begun()
                    && story.happened_within("redis is empty", call.span.from, u64::MAX)
            };
            is_in_redis(story)
                && (has_no_shared_redis(story) || story.calls.iter().any(is_forgotten))
        },
    },
    Exception {
        stated: (
            "docs/guide/guarantees.md",
            "Conditions for mutual exclusion",
        ),
        rules: &[Overlaps],
        applies: |story| {
            each_overlap(story, |first, second| {
                // A call can stall between its lock and its body, so `second` may have taken the lock first.
                let began = first.span.from.min(second.span.from);
                let is_deleted = story.happened_within("redis is empty", began, second.span.end());
                let lock_rows = story.case.has(Choice::Kind, "once_per")
                    || locks_rows(first.store) && locks_rows(second.store);
                let skips_redis = [first.store, second.store].contains(&"redis = unused");
                (is_deleted || skips_redis || has_no_shared_redis(story))
                    && (!lock_rows || first.has_cancelled_begin)
            })
        },
    },
    Exception {
        stated: ("docs/guide/guarantees.md", "What a lock cannot do"),
        rules: &[Overlaps],
        applies: |story| each_overlap(story, |first, _| first.has_outlived_ttl),
    },
    Exception {
        stated: ("docs/reference/scheduling.md", "When a job runs twice"),
        rules: &[TwoAnswers, RunsAgain],
        applies: |story| is_in_redis(story) && succeeded_during(story, "redis is away"),
    },
    Exception {
        stated: ("docs/reference/scheduling.md", "When a job runs twice"),
        rules: &[RunsAgain],
        applies: |story| {
            let has_died = |call: &Call| call.replica == 0 && story.happened("the process ends");
            let mut successes = story.calls.iter().filter(|call| call.has_succeeded());
            successes.any(|call| call.has_outlived_ttl || has_died(call) && call.answer.is_none())
        },
    },
    Exception {
        stated: ("lock-runtime/src/attribute.md", "Retention"),
        rules: &[RunsAgain],
        applies: |story| {
            let case = story.case;
            // Only a tick inside a job is stored for as long as that job.
            let is_outside_job = |call: &Call| {
                call.replica != call.round || !case.get(Choice::Around).ends_with("job")
            };
            let is_expired =
                |call: &Call| call.round == 0 && call.has_succeeded() && is_outside_job(call);
            is_in_redis(story)
                && case.has(Choice::Kind, "tick")
                && case.days() > 8
                && story.calls.iter().any(is_expired)
        },
    },
    Exception {
        stated: ("docs/operations/rollouts.md", "Add a database"),
        rules: &[PassesTwice, TwoAnswers, RunsAgain],
        applies: |story| {
            let ran_without_database = |call: &Call| call.store == "redis" && call.has_begun();
            !story.case.is_simplest(Choice::Store) && story.calls.iter().any(ran_without_database)
        },
    },
    Exception {
        stated: (
            "docs/reference/databases.md",
            "When a transaction ends early",
        ),
        rules: &[CommitsTwice],
        applies: |story| {
            // With `remember`, a marker stops the retry, unless something else happens during the call.
            let is_disturbed = |call: &Call| {
                let is_fault = |(name, span): &(&str, Span)| {
                    ![MOMENT, SECOND_JOB].contains(name) && span.from < call.span.end()
                };
                let is_rival =
                    |other: &Call| other.replica != call.replica && other.span.overlaps(call.span);
                story.events.iter().any(is_fault) || story.calls.iter().any(is_rival)
            };
            let mut cancelled = story.calls.iter().filter(|call| call.has_cancelled_begin);
            cancelled.any(|call| story.case.has_ticks() || is_disturbed(call))
        },
    },
    Exception {
        stated: (
            "docs/reference/databases.md",
            "When a transaction ends early",
        ),
        rules: &[CommitsDespiteError],
        applies: |story| {
            story
                .calls
                .iter()
                .any(|call| call.has_cancelled_begin && call.has_committed)
        },
    },
    Exception {
        stated: ("docs/design/verification.md", "Verification"),
        rules: &[BusyWithoutHolder],
        applies: |story| {
            let mut busy = story.calls.iter().filter(|call| call.is_busy_in_redis());
            busy.any(|call| story.happened_within("redis is away", 0, call.span.end()))
        },
    },
];

fn has_no_shared_redis(story: &Story) -> bool {
    story.case.has(Choice::Nodes, "separate")
}

/// Whether only Redis knows that the work is done, or has the mark.
fn is_in_redis(story: &Story) -> bool {
    let has_mark_there = |call: &Call| is_transaction(call.store) && call.has_passed();
    let case = story.case;
    case.is_simplest(Choice::Store)
        || case.has(Choice::Kind, "every")
        || story.calls.iter().any(has_mark_there)
}

/// Whether the event fell between the end of a successful body and the end of its call.
fn succeeded_during(story: &Story, event: &str) -> bool {
    let mut successes = story.calls.iter().filter(|call| call.has_succeeded());
    successes.any(|call| {
        call.body
            .is_some_and(|body| story.happened_within(event, body.end(), call.span.end()))
    })
}

fn each_overlap(story: &Story, holds: impl Fn(&Call, &Call) -> bool) -> bool {
    let mut calls = story.calls.iter();
    calls.all(|second| overlapped(second, story.calls.iter()).all(|first| holds(first, second)))
}

/// The number of the first exception that applies.
pub(super) fn excusing(rule: Broken, story: &Story) -> Option<usize> {
    EXCEPTIONS
        .iter()
        .position(|it| it.rules.contains(&rule) && (it.applies)(story))
}

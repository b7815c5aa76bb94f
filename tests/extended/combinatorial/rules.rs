//! The rules. The fifth one, that everything ends, is checked while a case is [played](super::play).

use super::choices::{Case, Choice, is_transaction, locks_rows};
use super::history::{Answer, Call, MOMENT, SECOND_JOB, Story};
use lock_runtime::LockError;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Broken {
    CommitsTwice,
    PassesTwice,
    EmptySuccess,
    DoneWithoutWork,
    NotDueAlthoughDue,
    BusyWithoutHolder,
    TwoAnswers,
    RunsAgain,
    NeverDone,
    FailsWithoutFault,
    Overtakes,
    DoesNotEnd,
    Overlaps,
    RunsWithoutLock,
    UnlocksBeforeCommit,
    CommitsDespiteError,
    ErrorWithoutCause,
}

impl Call {
    pub(super) fn has_passed(&self) -> bool {
        matches!(self.point, Some(Ok(()))) && !self.has_taken_back
    }

    fn has_done_work(&self) -> bool {
        if is_transaction(self.store) {
            self.has_committed || self.has_declined
        } else {
            self.has_returned_ok
        }
    }

    /// Whether its success should keep later calls from running.
    pub(super) fn has_succeeded(&self) -> bool {
        let has_value = matches!(self.answer, Some(Answer::Value(_)));
        !self.is_early && self.has_done_work() && (has_value || !is_transaction(self.store))
    }

    fn error(&self) -> Option<&LockError> {
        match &self.answer {
            Some(Answer::Error(error)) => Some(error),
            _ => None,
        }
    }

    fn began_before(&self, step: u64) -> bool {
        self.body.is_some_and(|body| body.from < step)
    }
}

pub(super) fn broken(story: &Story) -> Vec<Broken> {
    let mut broken = Vec::new();
    for has_other_key in [false, true] {
        let of_key = story.calls.iter();
        let of_key: Vec<_> = of_key
            .filter(|it| it.has_other_key == has_other_key)
            .collect();
        broken.extend(not_twice(story.case, &of_key));
        broken.extend(one_answer(story.case, &of_key));
        broken.extend(not_lost(story, &of_key));
        for call in &of_key {
            broken.extend(no_empty_success(story, call, &of_key));
            broken.extend(mutual_exclusion(story, call, &of_key));
            broken.extend(errors_are_true(story, call, &of_key));
        }
    }
    broken.sort_unstable();
    broken.dedup();
    broken
}

fn those<const N: usize>(rules: [(bool, Broken); N]) -> impl Iterator<Item = Broken> {
    rules
        .into_iter()
        .filter_map(|(holds, rule)| holds.then_some(rule))
}

fn not_twice(case: Case, calls: &[&Call]) -> impl Iterator<Item = Broken> + use<> {
    let count =
        |holds: fn(&Call) -> bool| calls.iter().filter(|it| !it.is_early && holds(it)).count();
    let has_receipt = case.has_ticks() || case.has(Choice::Kind, "remember");
    let commits = count(|call| is_transaction(call.store) && call.has_committed);
    those([
        (has_receipt && commits > 1, Broken::CommitsTwice),
        (count(Call::has_passed) > 1, Broken::PassesTwice),
    ])
}

fn no_empty_success(story: &Story, call: &Call, of_key: &[&Call]) -> Option<Broken> {
    let (case, answered) = (story.case, call.span.end());
    let is_ahead = call.replica == 0 && case.has(Choice::Clock, "ahead");
    let is_between_due_times = is_ahead || call.round > 0 && case.days() > 0;
    let is_paused_by_repeat = case.has(Choice::Around, "repeat")
        && of_key.iter().any(|it| {
            let has_failed = it.error().is_none_or(|error| !error.is_for_on_busy());
            it.replica == call.replica && it.span.end() < call.span.from && has_failed
        });
    let is_done = of_key
        .iter()
        .any(|it| it.has_done_work() && it.began_before(answered) && (!it.is_early || is_ahead));
    let is_rival = |it: &&Call| {
        (it.round == call.round && it.span.from < answered)
            && (it.replica != call.replica || it.has_begun())
    };
    let (holds, rule) = match call.answer.as_ref()? {
        Answer::Value(number) => (story.calls[*number].has_done_work(), Broken::EmptySuccess),
        // An inner job that is not due lets the job around it succeed.
        Answer::Error(LockError::AlreadyDone { .. }) => (
            is_done || call.is_enclosing && case.has(Choice::Kind, "cron") && case.days() > 0,
            Broken::DoneWithoutWork,
        ),
        Answer::Error(LockError::NotDue { .. }) => (
            case.has(Choice::Kind, "cron") && is_between_due_times || is_paused_by_repeat,
            Broken::NotDueAlthoughDue,
        ),
        Answer::Error(LockError::Busy { .. }) => {
            (of_key.iter().any(is_rival), Broken::BusyWithoutHolder)
        }
        _ => return None,
    };
    (!holds).then_some(rule)
}

fn one_answer(case: Case, calls: &[&Call]) -> Option<Broken> {
    let mut values = calls.iter().filter_map(|call| match call.answer {
        Some(Answer::Value(value)) => Some(value),
        _ => None,
    });
    let first = values
        .next()
        .filter(|_| case.has(Choice::Kind, "remember"))?;
    values
        .any(|value| value != first)
        .then_some(Broken::TwoAnswers)
}

fn not_lost(story: &Story, calls: &[&Call]) -> impl Iterator<Item = Broken> + use<> {
    let case = story.case;
    let runs_again = |first: &&Call| {
        let is_later = |call: &&Call| call.round > first.round && call.has_begun();
        first.has_succeeded() && calls.iter().any(is_later)
    };
    // These name what a person must do: correct the call, or look at a step that may have happened. Rule 7 checks their cause.
    let is_explained = |error: &LockError| {
        matches!(
            error,
            LockError::InvalidCall { .. } | LockError::InDoubt { .. }
        )
    };
    let has_failed = |call: &&Call| match (&call.answer, &call.point) {
        (Some(Answer::Failed), Some(Err(error))) => !is_explained(error),
        (Some(Answer::Error(error)), _) => {
            !error.is_for_on_busy() && !is_explained(error) || error.is_busy()
        }
        (answer, _) => !matches!(answer, Some(Answer::Value(_))),
    };
    let is_plain = !has_fault(case)
        && case.is_simplest(Choice::Neighbour)
        && matches!(case.get(Choice::Body), "ok" | "slow" | "point" | "decline");
    let is_down = |it: &&&Call| {
        it.replica == it.round
            && !it.has_begun()
            && matches!(it.error(), Some(LockError::DatabaseDown { .. }))
    };
    let outages: Vec<_> = calls.iter().filter(is_down).collect();
    // These outages end within the grace period, so only a busy lock lets the second job go first.
    // `transactions::outage` and `transactions::repeat` test that a long outage starves no job.
    let overtakes = !calls
        .iter()
        .filter_map(|it| it.error())
        .any(LockError::is_busy)
        && outages.windows(2).any(|two| {
            two[0].round == two[1].round
                && story.happened_within(SECOND_JOB, two[0].span.from, two[1].span.from)
        });
    those([
        (
            case.runs_once() && calls.iter().any(runs_again),
            Broken::RunsAgain,
        ),
        (
            calls.iter().filter(|call| call.round == 2).any(has_failed),
            Broken::NeverDone,
        ),
        (
            is_plain && calls.iter().any(has_failed),
            Broken::FailsWithoutFault,
        ),
        (overtakes, Broken::Overtakes),
    ])
}

/// Whether the call's lock would end before an enclosing transaction commits. Only a permit may.
fn is_in_transaction(case: Case) -> bool {
    case.has(Choice::Around, "transaction") && !case.has(Choice::Kind, "permits")
}

fn has_fault(case: Case) -> bool {
    let faults = [Choice::Earlier, Choice::Event, Choice::Later, Choice::Clock];
    !faults.into_iter().all(|choice| case.is_simplest(choice))
}

/// The calls with the same key whose bodies were running when this body began.
pub(super) fn overlapped<'a>(
    call: &'a Call,
    calls: impl Iterator<Item = &'a Call>,
) -> impl Iterator<Item = &'a Call> {
    calls.filter(move |other| {
        let bodies = other.body.zip(call.body);
        other.has_other_key == call.has_other_key
            && bodies
                .is_some_and(|(first, second)| first.from < second.from && first.overlaps(second))
    })
}

fn mutual_exclusion(
    story: &Story,
    call: &Call,
    of_key: &[&Call],
) -> impl Iterator<Item = Broken> + use<> {
    let allowed = usize::from(story.case.has(Choice::Kind, "permits"));
    let needs_redis = story.case.has(Choice::Nodes, "shared") && !locks_rows(call.store);
    let had_no_redis = call.body.is_some_and(|body| {
        let mut outages = story.spans("redis is away");
        outages.any(|outage| outage.from < call.span.from && body.from < outage.end())
    });
    those([
        (
            overlapped(call, of_key.iter().copied()).count() > allowed,
            Broken::Overlaps,
        ),
        (needs_redis && had_no_redis, Broken::RunsWithoutLock),
        (
            is_in_transaction(story.case) && call.replica == call.round && call.has_begun(),
            Broken::UnlocksBeforeCommit,
        ),
    ])
}

/// `Lost` needs a fault in the call's own round, a limit or an early end. Replicas that share no Redis also take each
/// other's claims.
fn may_be_lost(story: &Story, call: &Call, of_key: &[&Call]) -> bool {
    const HARMLESS: [&str; 3] = [MOMENT, SECOND_JOB, "an operator asks"];
    let earlier_calls = story.calls.iter().filter(|it| it.round < call.round);
    let round_began = earlier_calls.map(|it| it.span.end()).max().unwrap_or(0);
    let follows_fault = story.events.iter().any(|(name, span)| {
        !HARMLESS.contains(name) && (round_began..call.span.end()).contains(&span.from)
    });
    let has_met_limit = call.has_outlived_ttl || call.is_answered_late;
    let is_rival = |it: &&Call| it.replica != call.replica && it.span.overlaps(call.span);
    let has_rival = story.case.has(Choice::Nodes, "separate") && of_key.iter().any(is_rival);
    follows_fault || has_met_limit || call.has_cancelled_begin || has_rival
}

fn errors_are_true(
    story: &Story,
    call: &Call,
    of_key: &[&Call],
) -> impl Iterator<Item = Broken> + use<> {
    let case = story.case;
    let promises_rollback = |error: &LockError| !matches!(error, LockError::CommitUnknown { .. });
    let has_failed = matches!(call.answer, Some(Answer::Failed))
        || call.has_declined
        || call.error().is_some_and(promises_rollback);
    // A marker stays after a point that was passed, or one whose marker could not be withdrawn.
    let may_be_half_done = of_key.iter().any(|it| {
        let has_point = it.has_passed() || it.point.is_some() && has_fault(case);
        !std::ptr::eq(*it, call)
            && it.began_before(call.span.end())
            && (has_point || it.has_cancelled_begin)
    });
    let blocks_marker = matches!(
        case.get(Choice::Inside),
        "serializable" | "redis = optional"
    ) || case.has(Choice::Database, "sqlite")
        && !case.is_simplest(Choice::Inside);
    let excludes_point = call.store == "redis = optional"
        || case.has(Choice::Kind, "keys")
        || call.store == "database" && blocks_marker;
    let lacks_cause = |error: Option<&LockError>, may_be_invalid: bool| match error {
        Some(LockError::InvalidCall { .. }) => !may_be_invalid,
        Some(LockError::InDoubt { .. }) => !may_be_half_done,
        Some(LockError::Lost { .. }) => !may_be_lost(story, call, of_key),
        _ => false,
    };
    let point = call.point.as_ref().and_then(|point| point.as_ref().err());
    those([
        (
            is_transaction(call.store) && has_failed && call.has_committed,
            Broken::CommitsDespiteError,
        ),
        (
            lacks_cause(call.error(), is_in_transaction(case))
                || lacks_cause(point, excludes_point),
            Broken::ErrorWithoutCause,
        ),
    ])
}

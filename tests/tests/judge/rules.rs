//! The rules. They know no feature. The fifth one, that everything ends, is checked while a case is [played](super::play).

use super::choices::{Case, Choice, is_transaction};
use super::history::{Answer, Call};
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
    DoesNotEnd,
}

impl Call {
    pub(super) fn has_passed(&self) -> bool {
        matches!(self.point, Some(Ok(()))) && !self.has_taken_back
    }

    fn has_done_work(&self) -> bool {
        if is_transaction(self.store) {
            self.has_committed
        } else {
            self.has_returned_ok
        }
    }
}

pub(super) fn broken(case: Case, calls: &[Call]) -> Vec<Broken> {
    let mut broken = Vec::new();
    for has_other_key in [false, true] {
        let of_key = calls
            .iter()
            .filter(|call| call.has_other_key == has_other_key);
        let of_key: Vec<_> = of_key.collect();
        broken.extend(not_twice(case, &of_key));
        broken.extend(
            of_key
                .iter()
                .filter_map(|call| no_empty_success(case, call, &of_key, calls)),
        );
        broken.extend(one_answer(case, &of_key));
        broken.extend(not_lost(case, &of_key));
    }
    broken.sort_unstable();
    broken.dedup();
    broken
}

fn not_twice(case: Case, calls: &[&Call]) -> Vec<Broken> {
    let count =
        |holds: fn(&Call) -> bool| calls.iter().filter(|it| !it.is_early && holds(it)).count();
    let has_receipt = case.has_ticks() || case.has(Choice::Kind, "remember");
    let commits = count(|call| is_transaction(call.store) && call.has_committed);
    let twice = [
        (has_receipt && commits > 1, Broken::CommitsTwice),
        (count(Call::has_passed) > 1, Broken::PassesTwice),
    ];
    twice
        .into_iter()
        .filter_map(|(holds, rule)| holds.then_some(rule))
        .collect()
}

fn no_empty_success(case: Case, call: &Call, of_key: &[&Call], all: &[Call]) -> Option<Broken> {
    let is_ahead = call.replica == 0 && case.has(Choice::Clock, "ahead");
    let is_not_due = is_ahead || call.round > 0 && case.days() > 0;
    let is_done = of_key
        .iter()
        .any(|it| it.has_done_work() && (!it.is_early || is_ahead));
    let is_rival =
        |it: &&Call| it.round == call.round && (it.replica != call.replica || it.has_begun);
    let (holds, rule) = match call.answer.as_ref()? {
        Answer::Value(number) => (all[*number].has_done_work(), Broken::EmptySuccess),
        // An inner job that is not due lets the job around it succeed.
        Answer::Error(LockError::AlreadyDone { .. }) => (
            is_done || call.is_enclosing && case.has(Choice::Kind, "cron") && case.days() > 0,
            Broken::DoneWithoutWork,
        ),
        Answer::Error(LockError::NotDue { .. }) => (is_not_due, Broken::NotDueAlthoughDue),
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

fn not_lost(case: Case, calls: &[&Call]) -> Vec<Broken> {
    let runs_again = |first: &&Call| {
        let is_later = |call: &&Call| call.round > first.round && call.has_begun;
        first.has_returned_ok && !first.is_early && calls.iter().any(is_later)
    };
    // The error names what a person must do: correct the call, or look at a step that may have happened.
    let may_be_half_done = calls
        .iter()
        .any(|it| it.has_passed() || it.point.is_some() && has_fault(case) || it.has_committed);
    let is_explained = |error: &LockError| match error {
        LockError::InvalidCall { .. } => true,
        LockError::InDoubt { .. } => may_be_half_done,
        _ => false,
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
        && matches!(case.get(Choice::Body), "ok" | "slow" | "point");
    let rules = [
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
    ];
    rules
        .into_iter()
        .filter_map(|(holds, rule)| holds.then_some(rule))
        .collect()
}

fn has_fault(case: Case) -> bool {
    let faults = [Choice::Earlier, Choice::Event, Choice::Later, Choice::Clock];
    !faults.into_iter().all(|choice| case.is_simplest(choice))
}

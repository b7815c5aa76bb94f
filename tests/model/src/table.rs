//! A model of `database` without `transaction`: the result and the mark of a card payment are in one row.
//!
//! # What can happen
//!
//! - Four calls of one payment share no lock. Each can die at any moment.
//! - A commit keeps the row locked while it is on its way. It arrives or is rolled back, and its caller can give up before.
//! - The provider refuses the connection, charges, or charges and loses its answer.
//! - Time passes once. Then the provider has forgotten its keys, and the mark is too old for a call to continue.
//!
//! # What the model leaves out
//!
//! - Marks and results do not expire, and no operator clears them.
//! - A call is short. So that time does not pass between its point of no return and its charge.

use stateright::{Model, Property};

use crate::check;

/// No card is charged twice.
pub const ONE_CHARGE: &str = "one charge";
/// A charge has a result or a mark.
pub const VISIBLE: &str = "a charge is visible";
/// All calls that answer have the same result.
pub const ONE_ANSWER: &str = "one answer";
/// A mark only stays if its call has died or has reached the provider, or if another call has found it.
pub const NO_NEEDLESS_DOUBT: &str = "no needless doubt";

const CALLS: usize = 4;

/// A mistake in the rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    /// A call that finds a mark does not pin it.
    NoPin,
    /// A call continues although the commit of its mark or of its pin has no answer.
    PassesWithoutAnswer,
    /// A mark is taken back by a `DELETE`, which does not wait for a commit on its way.
    TakesBackWithoutLock,
    /// A call takes back the mark of another one.
    TakesBackAnyMark,
    /// A point of no return does not look for a result.
    MarkReplacesResult,
    /// A success replaces an earlier result.
    LastResultStays,
}

/// The provider, and a mistake.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    /// Then a call continues after it has found a young mark.
    pub detects_repeats: bool,
    /// `None`: the rule of the product.
    pub flaw: Option<Flaw>,
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq, Eq)]
enum Row {
    #[default]
    Empty,
    /// Without an owner, it is pinned.
    Mark {
        owner: Option<usize>,
        is_old: bool,
    },
    Result(usize),
}

#[derive(Clone, Copy, Debug, Default, Hash, PartialEq, Eq)]
enum Step {
    #[default]
    Looks,
    Marks,
    /// It waits for the commit of its mark or of its pin.
    Commits {
        may_charge: bool,
    },
    Charges,
    TakesBack,
    Stores,
    Answered(usize),
    /// It has ended, and has sent nothing to the provider.
    Failed,
    /// It has died, or has no answer from the provider.
    Gone,
}

/// The row, the calls and the provider.
#[derive(Clone, Debug, Default, Hash, PartialEq, Eq)]
pub struct State {
    row: Row,
    /// The commit that is on its way, and its call.
    commit: Option<(usize, Row)>,
    calls: [Step; CALLS],
    charges: u8,
    provider_has_key: bool,
    time_has_passed: bool,
}

/// What can happen next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// This call takes its next step.
    Continues(usize),
    /// Its commit gets no answer, or the provider refuses its connection.
    GivesUp(usize),
    /// It dies, or the provider's answer to it is lost.
    Dies(usize),
    /// The commit arrives.
    Commit,
    /// The commit is lost.
    Rollback,
    /// The provider forgets its keys.
    TimePasses,
}

impl Rule {
    fn has(self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    /// `None`: the call waits, or has ended.
    fn step(self, state: &mut State, call: usize) -> Option<Step> {
        let step = state.calls[call];
        let needs_row = step != Step::Charges
            && !(step == Step::TakesBack && self.has(Flaw::TakesBackWithoutLock));
        if needs_row && state.commit.is_some() {
            return None;
        }
        Some(match (step, state.row) {
            (Step::Looks, Row::Result(first)) => Step::Answered(first),
            (Step::Looks, _) => Step::Marks,
            (Step::Marks, Row::Result(_)) if !self.has(Flaw::MarkReplacesResult) => Step::Failed,
            (Step::Marks, Row::Mark { owner, is_old }) => {
                let owner = owner.filter(|_| self.has(Flaw::NoPin));
                state.commit = Some((call, Row::Mark { owner, is_old }));
                let may_charge = self.detects_repeats && !is_old;
                Step::Commits { may_charge }
            }
            (Step::Marks, _) => {
                let (owner, is_old) = (Some(call), false);
                state.commit = Some((call, Row::Mark { owner, is_old }));
                Step::Commits { may_charge: true }
            }
            (Step::Charges, _) => {
                state.charges += u8::from(!state.provider_has_key);
                state.provider_has_key = self.detects_repeats;
                Step::Stores
            }
            (Step::TakesBack, row) => {
                let is_own = |owner| owner == call || self.has(Flaw::TakesBackAnyMark);
                if matches!(row, Row::Mark { owner: Some(owner), .. } if is_own(owner)) {
                    state.row = Row::Empty;
                }
                Step::Failed
            }
            (Step::Stores, Row::Result(first)) if !self.has(Flaw::LastResultStays) => {
                Step::Answered(first)
            }
            (Step::Stores, _) => {
                state.row = Row::Result(call);
                Step::Answered(call)
            }
            _ => return None,
        })
    }
}

impl Model for Rule {
    type State = State;
    type Action = Event;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, _: &State, events: &mut Vec<Event>) {
        events.extend([Event::Commit, Event::Rollback, Event::TimePasses]);
        for call in 0..CALLS {
            events.extend([Event::Continues, Event::GivesUp, Event::Dies].map(|event| event(call)));
        }
    }

    fn next_state(&self, before: &State, event: Event) -> Option<State> {
        let mut state = before.clone();
        match event {
            Event::Continues(call) => state.calls[call] = self.step(&mut state, call)?,
            Event::GivesUp(call) => {
                state.calls[call] = match state.calls[call] {
                    Step::Commits { may_charge: true } if self.has(Flaw::PassesWithoutAnswer) => {
                        Step::Charges
                    }
                    Step::Commits { .. } | Step::Charges => Step::TakesBack,
                    _ => return None,
                };
            }
            Event::Dies(call) if matches!(state.calls[call], Step::Answered(_) | Step::Failed) => {
                return None;
            }
            Event::Dies(call) => state.calls[call] = Step::Gone,
            Event::Commit => {
                let call;
                (call, state.row) = state.commit.take()?;
                if let Step::Commits { may_charge } = state.calls[call] {
                    state.calls[call] = if may_charge {
                        Step::Charges
                    } else {
                        Step::Failed
                    };
                }
            }
            Event::Rollback => drop(state.commit.take()?),
            Event::TimePasses => {
                let is_charging =
                    |step: &Step| matches!(step, Step::Commits { .. } | Step::Charges);
                if state.time_has_passed
                    || state.commit.is_some()
                    || state.calls.iter().any(is_charging)
                {
                    return None;
                }
                (state.time_has_passed, state.provider_has_key) = (true, false);
                if let Row::Mark { is_old, .. } = &mut state.row {
                    *is_old = true;
                }
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_CHARGE, |_, state: &State| state.charges <= 1),
            Property::always(VISIBLE, |_, state: &State| {
                state.charges == 0 || state.row != Row::Empty
            }),
            Property::always(ONE_ANSWER, |_, state: &State| {
                let differs = |step: &Step| matches!(step, Step::Answered(it) if state.row != Row::Result(*it));
                !state.calls.iter().any(differs)
            }),
            Property::always(
                NO_NEEDLESS_DOUBT,
                |_, state: &State| !matches!(state.row, Row::Mark { owner: Some(owner), .. } if state.calls[owner] == Step::Failed),
            ),
            Property::sometimes("a retry pays after a refusal", |_, state: &State| {
                state.calls.contains(&Step::Failed) && matches!(state.row, Row::Result(_))
            }),
        ]
    }
}

/// Visits every state. Panics if one breaks a promise, or if there are fewer than `min_states`.
pub fn every_state(rule: Rule, min_states: usize) {
    check::visit_all(rule, min_states);
}

/// Panics unless a state breaks the promise.
pub fn finds_violation(promise: &'static str, rule: Rule) {
    check::find(rule, promise);
}

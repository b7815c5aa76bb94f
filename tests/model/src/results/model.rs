//! The events that can happen in each state, and the promises that every state must keep.

use stateright::{Model, Property};

use super::state::{Answer, Broken, NODES, Phase, State, Value};
use super::{Protocol, Role};

/// All callers get the same result. A clearing allows one more.
pub const SAME: &str = "all callers get the same result";
/// After a majority has confirmed a result, no body begins within its lease, unless the result was cleared.
pub const ONCE: &str = "a confirmed body is not repeated";
/// After a body has begun, and while its lease lasts, no other body begins within its own lease.
pub const UNDER_LEASE: &str = "a body whose lock was never lost is not repeated";
/// A call that begins after a confirmed clearing gets no result that was proposed before the clearing.
pub const CLEARED: &str = "a cleared result is not returned";
/// A result that a confirmed clearing has seen stays hidden for its whole life, even if a node still has it.
pub const OUTLIVES: &str = "a cleared result does not come back";

#[derive(Clone, Debug)]
pub(crate) struct System(pub(super) Protocol);

/// The first number is the attempt, and the second one the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Acquire(u8, usize),
    /// The answer of this node is missing.
    Decide(u8, Option<usize>),
    /// Another lock ends, and a late request or a renewal takes the lock.
    Relock(u8, usize),
    Release(u8, usize),
    LoseData(u8, usize),
}

impl Model for System {
    type State = State;
    type Action = Event;

    fn init_states(&self) -> Vec<State> {
        vec![State::new(&self.0)]
    }

    fn actions(&self, state: &State, events: &mut Vec<Event>) {
        let Self(protocol) = self;
        let first_has_run = matches!(
            state.phases[0],
            Phase::Writing(record) | Phase::Chosen(record) if matches!(record.value, Value::First(0) | Value::Second(0))
        );
        for (attempt, phase) in (0..).zip(state.phases) {
            let answers = state.nodes.map(|node| node.answers[usize::from(attempt)]);
            let nodes = 0..NODES;
            match phase {
                Phase::Asking { .. } if protocol.role(attempt) != Role::Again || first_has_run => {
                    let open = nodes
                        .clone()
                        .filter(|node| answers[*node].stored().is_none());
                    events.extend(open.map(|node| Event::Acquire(attempt, node)));
                    events.push(Event::Decide(attempt, None));
                    if !answers.contains(&Answer::None) {
                        events.extend(nodes.map(|node| Event::Decide(attempt, Some(node))));
                    }
                }
                Phase::Writing(_) => {
                    events.extend(nodes.flat_map(|node| {
                        [Event::Relock(attempt, node), Event::Release(attempt, node)]
                    }));
                }
                Phase::Chosen(_) => {
                    events.extend(nodes.clone().map(|node| Event::Release(attempt, node)));
                    if protocol.loses_data && !state.has_lost_data {
                        events.extend(nodes.map(|node| Event::LoseData(attempt, node)));
                    }
                }
                Phase::Asking { .. } | Phase::Over => {}
            }
        }
    }

    fn next_state(&self, last: &State, event: Event) -> Option<State> {
        let Self(protocol) = self;
        let mut next = *last;
        match event {
            Event::Acquire(attempt, node) => next.acquire(protocol, attempt, node),
            Event::Decide(attempt, missing) => next.decide(protocol, attempt, missing),
            Event::Relock(attempt, node) => next.lock(last.owner(protocol, attempt), node),
            Event::Release(attempt, node) => next.release(protocol, attempt, node),
            Event::LoseData(attempt, node) => next.lose_data(protocol, attempt, node),
        }
        let next = next.canonical(protocol);
        (next != *last && !next.has_lost_lease()).then_some(next)
    }

    /// The promises (`always`), and events that must happen in some run (`sometimes`).
    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(SAME, |_, state: &State| state.broken != Some(Broken::Same)),
            Property::always(ONCE, |_, state: &State| state.broken != Some(Broken::Once)),
            Property::always(UNDER_LEASE, |_, state: &State| {
                state.broken != Some(Broken::UnderLease)
            }),
            Property::always(CLEARED, |_, state: &State| {
                state.broken != Some(Broken::Cleared)
            }),
            Property::always(OUTLIVES, |_, state: &State| !comes_back(state)),
            Property::sometimes(
                "each attempt gets an answer",
                |Self(protocol), state: &State| {
                    let phases = &state.phases[..protocol.attempts.len()];
                    phases.iter().all(|phase| matches!(phase, Phase::Chosen(_)))
                        && state.has_lost_data == protocol.loses_data
                        && state.is_leased == protocol.has_lasting_lease
                },
            ),
        ];
        if self.0.attempts.iter().any(|(role, _)| *role == Role::Clear) {
            properties.push(Property::sometimes(
                "a result is cleared",
                |_, state: &State| state.is_confirmed[0] && state.is_cleared(),
            ));
        }
        properties
    }
}

/// Whether a majority would write back a cleared result after all short lives are over.
fn comes_back(state: &State) -> bool {
    state.is_cleared()
        && (0..NODES).any(|away| {
            let records = (0..NODES).filter(|node| *node != away).filter_map(|node| state.nodes[node].record);
            let latest = records.filter(|record| record.lives_long).max();
            latest.is_some_and(|record| matches!(record.value, Value::First(body) if state.is_replaced[usize::from(body)]))
        })
}

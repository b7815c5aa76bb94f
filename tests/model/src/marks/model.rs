//! The events that can happen in each state, and the promises that every state must keep.

use stateright::{Model, Property};

use super::state::{Call, NODES, Point, State, others};
use super::{Protocol, Role};

/// At most one body gets `Ok` from `point_of_no_return`. A clearing allows one more.
pub const ONE_PASSES: &str = "only one body passes";
/// After a body has passed, each majority shows a result or a mark, unless there is a receipt or a later clearing.
pub const VISIBLE: &str = "a body that has passed has a result or leaves a doubt";

#[derive(Clone, Debug)]
pub(crate) struct System(pub(super) Protocol);

/// What happens to a call. The number is a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// This node does not grant the lock.
    Begin(Option<usize>),
    Claim,
    Mark(usize),
    Pass,
    GiveUp,
    TakeBack(usize),
    Succeed,
    Release(usize),
    /// This node does not grant the lock.
    ProposeAgain(Option<usize>),
    Delete(usize),
}

impl Model for System {
    type State = State;
    type Action = (usize, Event);

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Self::Action>) {
        for (id, role) in self.0.calls.iter().enumerate() {
            let on_nodes = [Event::Mark, Event::TakeBack, Event::Release, Event::Delete];
            let on_nodes = on_nodes.into_iter().flat_map(|event| (0..NODES).map(event));
            let locks = (0..NODES).map(Some).chain([None]);
            let events = locks
                .flat_map(|away| [Event::Begin(away), Event::ProposeAgain(away)])
                .chain((*role == Role::Transaction).then_some(Event::Claim))
                .chain([Event::Pass, Event::GiveUp, Event::Succeed])
                .chain(on_nodes);
            actions.extend(events.map(|event| (id, event)));
        }
    }

    fn next_state(&self, last: &State, (id, event): Self::Action) -> Option<State> {
        let Self(protocol) = self;
        let (mut next, role) = (*last, protocol.calls[id]);
        match event {
            Event::Begin(away) => next.begin(role, id, away),
            Event::Claim => next.claim(protocol, id),
            Event::Mark(node) => next.mark(protocol, id, node),
            Event::Pass => next.pass(protocol, id),
            Event::GiveUp => next.decide(id, Point::TakingBack),
            Event::TakeBack(node) => next.take_back(protocol, id, node),
            Event::Succeed => next.succeed(role, id),
            Event::Release(node) => next.release(id, node),
            Event::ProposeAgain(away) => next.propose_again(id, away),
            Event::Delete(node) => next.delete(protocol, id, node),
        }?;
        // Nodes have no names.
        next.nodes.sort_unstable();
        (next != *last).then_some(next)
    }

    /// The promises (`always`), and events that must happen in some run (`sometimes`).
    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(ONE_PASSES, |_, state: &State| {
                let is_cleared = |call: &&Call| call.token < state.cleared;
                let cleared = passed(state).filter(is_cleared).count();
                cleared <= 1 && passed(state).count() - cleared <= 1
            }),
            Property::always(VISIBLE, |_, state: &State| {
                state.has_receipt
                    || passed(state).all(|call| call.token < state.cleared)
                    || (0..NODES).all(|away| is_visible(state, Some(away)))
            }),
            Property::sometimes("a body passes after another one", |_, state: &State| {
                let mut points = state.calls.iter().map(|call| call.point);
                points.any(|point| point == Point::TakingBack || state.cleared > 0)
                    && points.any(|point| point == Point::Passed)
            }),
            Property::sometimes("a success deletes all marks", |_, state: &State| {
                passed(state).any(|call| call.is_done)
                    && state.nodes.iter().all(|node| node.mark.is_none())
            }),
        ];
        if self.0.calls.starts_with(&[Role::Call, Role::Clear]) {
            properties.push(Property::sometimes(
                "a clearing lets a second body pass",
                |_, state: &State| passed(state).count() == 2,
            ));
        }
        properties
    }
}

fn passed(state: &State) -> impl Iterator<Item = &Call> {
    let calls = state.calls.iter();
    calls.filter(|call| call.point == Point::Passed)
}

/// Whether `inspect` shows a result or a doubt, if this node does not answer.
fn is_visible(state: &State, away: Option<usize>) -> bool {
    state.latest(away).is_result
        || others(away).any(|node| state.nodes[node].mark > Some(state.cleared))
}

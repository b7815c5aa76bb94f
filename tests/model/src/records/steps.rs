//! The behavior of the nodes and the calls. The nodes do the same as the product's scripts.

use super::state::{Answer, CALLS, Call, Link, Lock, Message, NODES, Node, Phase, Record, State};
use super::{Extra, Flaw, Protocol};
use crate::done::{JobVote, is_done, is_outdated, last_cleared};
use crate::votes::{Decision, majority};

impl Node {
    /// Whether the record says that the job of this call is done.
    fn is_done(&self, call: Call, ended: u8) -> bool {
        let Record {
            cleared,
            tick,
            token,
        } = self.record;
        let ended = if self.is_slow { 0 } else { ended };
        !call.is_clearing && token > ended && token > cleared && tick >= call.record.tick
    }

    pub(super) fn is_free(&self) -> bool {
        self.links.iter().all(|link| link.lock == Lock::None)
    }

    fn votes(&self) -> bool {
        !self.links.iter().any(|link| link.delays_vote)
    }

    fn acquire(&mut self, protocol: &Protocol, id: usize, call: Call, ended: u8) -> Message {
        let was_checked = self.links[id].message == Message::AcquireChecked;
        let record = self.record;
        if !self.votes() {
            Message::Received(Answer::Refused)
        } else if !was_checked && self.is_done(call, ended) {
            Message::Answer(Answer::Done(record))
        } else if !was_checked && protocol.has(Flaw::RecordCheckedBeforeLock) {
            Message::AcquireChecked
        } else if !self.is_free() {
            // If the call received this later, it would only decide later.
            Message::Received(Answer::Held)
        } else {
            self.links[id].lock = Lock::Owned;
            Message::Answer(Answer::Granted(record))
        }
    }

    fn release(&mut self, protocol: &Protocol, call: usize, record: Record) -> Message {
        let lock = std::mem::take(&mut self.links[call].lock);
        if protocol.has(Flaw::LockReleasedBeforeRecord)
            && self.links[call].message == Message::Release
        {
            return Message::ReleaseUnrecorded;
        }
        let is_late = record != self.record && !record.replaces(self.record);
        let is_refused = is_late && !protocol.has(Flaw::OlderRecordStored)
            || lock != Lock::Owned && protocol.has(Flaw::RecordNeedsLock)
            || lock == Lock::Forced && protocol.has(Flaw::ForcedReleaseDropsRecord);
        let is_empty = record.cleared == record.token;
        if is_empty && protocol.has(Flaw::ClearingDeletesRecord) {
            self.record = Record::default();
        } else if !is_refused {
            self.record = record;
        }
        if !self.votes() {
            // The call repeats the release.
            Message::Release
        } else if !is_late && (self.is_free() || protocol.has(Flaw::RecordConfirmedUnderOtherLock))
        {
            Message::Confirmed
        } else {
            Message::None
        }
    }
}

/// What a call does after these answers. `None`: it waits.
fn decide(protocol: &Protocol, known: [JobVote; NODES]) -> Option<Decision> {
    let one_is_enough = !protocol.has_periods() || protocol.has(Flaw::OneRecordEndsPeriod);
    let granted = known
        .iter()
        .filter(|node| matches!(node, JobVote::Granted { .. }));
    if is_done(&known.into_iter(), one_is_enough) {
        Some(Decision::Done)
    } else {
        (granted.count() >= majority(NODES)).then_some(Decision::Granted)
    }
}

fn known(protocol: &Protocol, message: Message) -> JobVote {
    let cleared = |record: Record| {
        let is_ignored = protocol.has(Flaw::ClearedRecordCounts);
        if is_ignored { 0 } else { record.cleared.into() }
    };
    match message {
        Message::Received(Answer::Granted(record)) => JobVote::Granted {
            cleared: cleared(record),
        },
        Message::Received(Answer::Done(record)) => JobVote::Done {
            cleared: cleared(record),
            token: record.token.into(),
        },
        Message::Received(Answer::Held) => JobVote::Held,
        Message::Received(Answer::Refused) => JobVote::Failed,
        _ => JobVote::Pending,
    }
}

impl State {
    pub(super) fn links_mut(&mut self, call: usize) -> impl Iterator<Item = &mut Link> {
        self.nodes.iter_mut().map(move |node| &mut node.links[call])
    }

    fn send(&mut self, call: usize, message: Message) {
        self.links_mut(call).for_each(|link| link.message = message);
    }

    pub(super) fn acquire(&mut self, call: usize) {
        self.calls[call].phase = Phase::Acquiring;
        self.calls[call].ended = self.ended;
        self.send(call, Message::Acquire);
    }

    /// A node executes the message of a call.
    pub(super) fn execute(&mut self, protocol: &Protocol, node: usize, call: usize) {
        let record = self.calls[call].record;
        let node = &mut self.nodes[node];
        let answer = match node.links[call].message {
            Message::Clear(token) => {
                let empty = Record::empty(token);
                if empty.replaces(node.record) {
                    node.record = empty;
                }
                Message::Acquire
            }
            Message::Acquire | Message::AcquireChecked => {
                node.acquire(protocol, call, self.calls[call], self.ended)
            }
            Message::Release | Message::ReleaseUnrecorded => node.release(protocol, call, record),
            answer => answer,
        };
        node.links[call].message = answer;
        if self.calls[call].phase == Phase::Acquiring {
            self.decide(protocol, call);
        }
        let is_in_time = self.calls[call].phase == Phase::Succeeded && self.is_confirmed(call);
        self.is_repeated |= is_in_time && self.calls[call].is_followed;
    }

    pub(super) fn receive(&mut self, protocol: &Protocol, node: usize, call: usize) {
        let message = &mut self.nodes[node].links[call].message;
        if let Message::Answer(answer) = *message {
            *message = Message::Received(answer);
            self.decide(protocol, call);
        }
    }

    fn known(&self, protocol: &Protocol, call: usize) -> [JobVote; NODES] {
        (self.nodes).map(|node| known(protocol, node.links[call].message))
    }

    fn decide(&mut self, protocol: &Protocol, call: usize) {
        let known = self.known(protocol, call);
        match decide(protocol, known) {
            Some(Decision::Granted) => self.begin(call, known),
            Some(_) => {
                let Call { record, ended, .. } = self.calls[call];
                self.is_false |= !self.calls.iter().any(|other| {
                    let Record { tick, token, .. } = other.record;
                    other.has_succeeded()
                        && !other.is_clearing
                        && tick >= record.tick
                        && token > ended
                });
                self.end(call);
            }
            None => {}
        }
    }

    /// The body of a call begins.
    fn begin(&mut self, call: usize, known: [JobVote; NODES]) {
        let Call {
            is_clearing,
            record: Record { tick, .. },
            ..
        } = self.calls[call];
        for other in 0..CALLS {
            if !is_clearing && self.counts(other) && self.calls[other].record.tick >= tick {
                self.is_repeated |= self.is_confirmed(other);
                self.calls[other].is_followed |= self.calls[other].has_lease();
            }
        }
        self.last_token += 1;
        self.send(call, Message::None);
        self.calls[call].phase = Phase::Running;
        let cleared = u8::try_from(last_cleared(known.into_iter()));
        self.calls[call].record = if is_clearing {
            Record::empty(self.last_token)
        } else {
            Record {
                cleared: cleared.expect("tokens are small"),
                tick,
                token: self.last_token,
            }
        };
    }

    /// Whether the body of a call has succeeded, and must not be repeated.
    fn counts(&self, call: usize) -> bool {
        let Call {
            is_clearing,
            record: Record { token, .. },
            ..
        } = self.calls[call];
        let was_cleared = (self.calls.iter())
            .any(|other| other.is_clearing && other.has_succeeded() && other.record.token > token);
        self.calls[call].has_succeeded() && !is_clearing && token > self.ended && !was_cleared
    }

    pub(super) fn is_confirmed(&self, call: usize) -> bool {
        let links = self.nodes.iter().map(|node| node.links[call]);
        let confirmed = links.filter(|link| link.message == Message::Confirmed);
        confirmed.count() >= majority(NODES)
    }

    pub(super) fn succeed(&mut self, call: usize) {
        self.calls[call].phase = Phase::Succeeded;
        self.send(call, Message::Release);
    }

    /// The lease of a call ends, or the call gives up. If its body has not succeeded, this is the end of the call.
    pub(super) fn end(&mut self, call: usize) {
        let has_succeeded = self.calls[call].has_succeeded();
        self.calls[call].is_followed = false;
        self.calls[call].phase = if has_succeeded {
            Phase::Expired
        } else {
            Phase::Over
        };
        for link in self.links_mut(call) {
            link.delays_vote = false;
            if !has_succeeded {
                link.message = Message::None;
            }
        }
    }

    /// A call clears the records that were cleared while their node was away, and asks these nodes again.
    pub(super) fn clear_outdated(&mut self, protocol: &Protocol, call: usize) {
        let known = self.known(protocol, call);
        let last = last_cleared(known.into_iter());
        for (link, node) in self.links_mut(call).zip(known) {
            if is_outdated(node, last) {
                link.message = Message::Clear(u8::try_from(last).expect("tokens are small"));
            }
        }
    }

    pub(super) fn restart(&mut self, protocol: &Protocol, node: usize) {
        let loses_data = protocol.allows(Extra::DataLoss);
        let node = &mut self.nodes[node];
        for (link, call) in node.links.iter_mut().zip(&self.calls) {
            link.delays_vote |= call.has_lease();
            if loses_data {
                link.lock = Lock::None;
            }
        }
        if loses_data {
            node.record = Record::default();
            self.has_lost_data = true;
        }
    }

    /// See [`GOES_ON`](super::GOES_ON).
    pub(super) fn goes_on(&self, protocol: &Protocol) -> bool {
        let cleared = (0..CALLS).filter(|id| self.calls[*id].is_clearing && self.is_confirmed(*id));
        let cleared = cleared.map(|id| self.calls[id].record.token).max();
        let mut bodies = self.calls.iter().filter(|call| call.has_succeeded());
        let must_repeat =
            cleared.is_some() && bodies.all(|call| Some(call.record.token) <= cleared);
        let tick = self.calls.iter().map(|call| call.record.tick).max();

        let mut quiet = *self;
        (0..CALLS).for_each(|call| quiet.end(call));
        for (node, call) in (0..NODES).flat_map(|node| (0..CALLS).map(move |call| (node, call))) {
            // One node may have been away during the whole clearing.
            if quiet.calls[call].is_clearing {
                continue;
            }
            // Under a flaw, a release has two steps.
            quiet.execute(protocol, node, call);
            quiet.execute(protocol, node, call);
        }
        quiet.calls[0] = Call::default();
        quiet.calls[0].record.tick = tick.unwrap_or(0);
        // The last round is without a fault.
        (0..=NODES).all(|faulty| {
            let mut state = quiet;
            let is_over = protocol.has_periods() && faulty < NODES;
            if is_over {
                state.ended = state.last_token;
            }
            for (position, node) in state.nodes.iter_mut().enumerate() {
                node.links = Default::default();
                node.is_slow = protocol.has_periods() && position == faulty;
            }
            state.acquire(0);
            // Outdated records are cleared after the first answers. The next answers need two steps.
            for _ in 0..3 {
                for node in (0..NODES).filter(|node| protocol.has_periods() || *node != faulty) {
                    state.execute(protocol, node, 0);
                    state.receive(protocol, node, 0);
                }
                state.clear_outdated(protocol, 0);
            }
            match state.calls[0].phase {
                Phase::Running => true,
                Phase::Over => !is_over && !must_repeat,
                _ => false,
            }
        })
    }
}

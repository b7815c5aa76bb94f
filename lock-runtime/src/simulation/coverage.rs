//! Counts how often each situation of interest occurs, because the simulation proves nothing about one that never does.

use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Situation {
    Acquired,
    /// A lock was acquired after the last fault, when every waiting caller must succeed.
    AcquiredAfterFaults,
    /// A lock was handed to another caller in the same process.
    HandedOver,
    Fenced,
    FenceRaised,
    Renewed,
    /// The response to a renewal arrived after `node_timeout`.
    RenewedLate,
    Lost,
    /// A client held a lock when a node executed its first request after losing its data.
    DataLostWhileHeld,
    /// A client was paused until its lease had expired.
    PausedPastExpiry,
    /// A new or restarted node got a request within the restart guard's waiting period.
    SentToRestartedNode,
    VoteGranted,
    ChangeReported,
    ForceReleased,
    /// An operator paused a lock while a client held one.
    PausedWhileHeld,
    /// An operator shortened a pause.
    Resumed,
    JobSucceeded,
    /// A call found that its job was done.
    JobSkipped,
    JobCleared,
    FreshResult,
    StoredResult,
    UnconfirmedResult,
    /// A caller got a result after several bodies had succeeded.
    OneOfSeveralResults,
    /// A confirmed result was sent again to a node that had not confirmed it.
    ResultRepeated,
    ResultCleared,
    /// A call with `remember` was dropped.
    CallDropped,
    /// A body got `Ok` at its point of no return.
    Passed,
    InDoubt,
    /// Too few nodes confirmed an in-doubt marker.
    MarkUnconfirmed,
    /// A body stopped waiting for its in-doubt marker to be confirmed.
    MarkCancelled,
    LostBeforePoint,
    /// A body reached its end after its point of no return, although its lock was lost.
    LostAfterPoint,
    /// An operator saw a key in doubt.
    DoubtSeen,
    /// A node was asked which permits are free.
    Surveyed,
    /// A caller got a permit other than the first.
    OtherPermit,
    /// A call acquired a lock after the nodes had refused its own manager's background release of that lock.
    FollowedOwnRelease,
    /// An acquire was retried after a broken connection or a client pause.
    SecondRound,
    /// A waiter found the list of waiters full.
    Crowded,
}

impl Situation {
    const OF_JOBS: [Self; 3] = [Self::JobSucceeded, Self::JobSkipped, Self::JobCleared];

    const OF_RESULTS: [Self; 7] = [
        Self::FreshResult,
        Self::StoredResult,
        Self::UnconfirmedResult,
        Self::OneOfSeveralResults,
        Self::ResultRepeated,
        Self::ResultCleared,
        Self::CallDropped,
    ];

    const OF_MARKS: [Self; 9] = [
        Self::Passed,
        Self::InDoubt,
        Self::MarkUnconfirmed,
        Self::MarkCancelled,
        Self::LostBeforePoint,
        Self::LostAfterPoint,
        Self::DoubtSeen,
        Self::FreshResult,
        Self::ResultCleared,
    ];

    const OF_LOCKS: [Self; 16] = [
        Self::Crowded,
        Self::SecondRound,
        Self::Acquired,
        Self::AcquiredAfterFaults,
        Self::HandedOver,
        Self::Fenced,
        Self::FenceRaised,
        Self::Renewed,
        Self::RenewedLate,
        Self::Lost,
        Self::DataLostWhileHeld,
        Self::PausedPastExpiry,
        Self::SentToRestartedNode,
        Self::VoteGranted,
        Self::ChangeReported,
        Self::ForceReleased,
    ];
}

#[derive(Debug, Default)]
pub(super) struct Coverage(BTreeMap<Situation, u64>);

impl Coverage {
    pub(super) fn add(&mut self, situation: Situation, count: u64) {
        *self.0.entry(situation).or_default() += count;
    }

    pub(super) fn add_all(&mut self, other: &Self) {
        for (situation, count) in &other.0 {
            self.add(*situation, *count);
        }
    }

    pub(super) fn assert_locks(&self) {
        self.assert_has(&Situation::OF_LOCKS);
    }

    pub(super) fn assert_jobs(&self) {
        self.assert_has(&Situation::OF_JOBS);
    }

    pub(super) fn assert_results(&self) {
        self.assert_has(&Situation::OF_RESULTS);
    }

    pub(super) fn assert_marks(&self) {
        self.assert_has(&Situation::OF_MARKS);
    }

    pub(super) fn assert_permits(&self) {
        use Situation::{AcquiredAfterFaults, HandedOver, Lost, OtherPermit, Surveyed};
        self.assert_has(&[
            Situation::Crowded,
            Surveyed,
            OtherPermit,
            HandedOver,
            Lost,
            AcquiredAfterFaults,
        ]);
    }

    pub(super) fn assert_background(&self) {
        use Situation::{AcquiredAfterFaults, FollowedOwnRelease, HandedOver, Lost};
        self.assert_has(&[FollowedOwnRelease, HandedOver, Lost, AcquiredAfterFaults]);
    }

    pub(super) fn assert_operator_pauses(&self) {
        use Situation::{AcquiredAfterFaults, Lost, PausedWhileHeld, Resumed};
        self.assert_has(&[PausedWhileHeld, Resumed, Lost, AcquiredAfterFaults]);
    }

    pub(super) fn count(&self, situation: Situation) -> u64 {
        self.0.get(&situation).copied().unwrap_or(0)
    }

    fn assert_has(&self, situations: &[Situation]) {
        for situation in situations {
            let count = self.count(*situation);
            assert!(count > 0, "no simulated world contains: {situation:?}");
        }
    }
}

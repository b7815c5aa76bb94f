//! Asks for all keys of a call at once, so that they cost one round trip.
//!
//! Two such calls can each get some of the keys. So a call only keeps the keys before its first busy one, as if it had asked in order.
//! The call with the first common key then finds the others released.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use tokio::time::sleep;

use super::locks::Locks;
use crate::key::PerKey;
use crate::quorum::{Grant, NotAcquired, Strategy};

/// How many keys one call asks for at a time. It leaves half of the places for attempts to other calls.
const AT_A_TIME: usize = 128;

/// The pauses before a busy key is asked for again. Its holder may be such a call, which is about to release it.
const PAUSES: [Duration; 3] = [
    Duration::from_millis(2),
    Duration::from_millis(6),
    Duration::from_millis(18),
];

impl Locks<'_> {
    /// `is_last`: the call does not wait, so only this attempt can get the keys that another call releases.
    pub(super) async fn acquire_at_once(
        &self,
        is_last: bool,
    ) -> Result<PerKey<Grant>, NotAcquired> {
        let mut grants = PerKey::with_capacity(self.turns.len());
        let mut outcome = self.ask_for_all(&mut grants).await;
        for pause in PAUSES {
            match &outcome {
                Err(NotAcquired::Refused(error)) if error.is_busy() && is_last => {
                    self.note_busy(error);
                }
                _ => break,
            }
            sleep(pause).await;
            outcome = self.ask_in_order(&mut grants, Strategy::AllAtOnce).await;
        }
        outcome.map(|()| grants)
    }

    /// Ends at the first key that fails. Dropping the later requests releases their keys.
    async fn ask_for_all(&self, grants: &mut PerKey<Grant>) -> Result<(), NotAcquired> {
        let (mut turns, mut asked) = (self.turns.iter(), FuturesOrdered::new());
        loop {
            for turn in turns.by_ref().take(AT_A_TIME - asked.len()) {
                asked.push_back(self.ask(turn, Strategy::AllAtOnce));
            }
            match asked.next().await {
                Some(grant) => grants.push(grant?),
                None => return Ok(()),
            }
        }
    }
}

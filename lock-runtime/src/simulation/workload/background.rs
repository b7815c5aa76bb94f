//! A release in the background never makes the next call of the same manager busy.

use std::time::Duration;

use super::Worker;
use crate::simulation::coverage::Situation;
use crate::simulation::scenario::{MAX_TTL, OWN_KEY};

impl Worker {
    /// The servers refuse the first release of this key. So the second call has to complete that release.
    pub(super) async fn follow_own_release(&self) {
        // Random keys could share a place in the table of releases. Then one release would not be in the background.
        let key = format!("{OWN_KEY}{}", 100 + self.client * 16 + self.number);
        let request = self.manager.lock(&key).ttl(Duration::from_millis(MAX_TTL));
        let call = || request.clone().release_in_background().run(|_| async {});
        let both = call().await.and(call().await);
        let recorder = &mut self.shared.network().recorder;
        match both {
            Ok(()) => recorder.coverage.add(Situation::FollowedOwnRelease, 1),
            Err(error) => recorder
                .faults
                .push(format!("a call after its own release has failed: {error}")),
        }
    }
}

//! An operator who pauses a lock, and usually resumes it while the stopped holder may still use its lease.

use super::Worker;
use crate::simulation::coverage::Situation;
use crate::simulation::scenario::MAX_TTL;

impl Worker {
    pub(super) async fn pause_and_resume(&mut self) {
        let key = format!("key-{}", self.random_key());
        let time = self.up_to(MAX_TTL * 5 / 4);
        let paused = self.manager.pause(&key, time).await;
        let is_held = self.shared.network().recorder.is_any_held(self.clock.now());
        self.count(Situation::PausedWhileHeld, paused.is_ok() && is_held);

        if !self.rng.one_in(4) {
            self.sleep_up_to(100).await;
            let resumed = self.manager.resume(&key).await;
            self.count(
                Situation::Resumed,
                resumed.is_ok_and(|it| it.remaining.is_some()),
            );
        }
    }
}

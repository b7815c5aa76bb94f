//! The releases that no function waits for, until their result is clear.
//!
//! The table has a fixed size. If the place of a key is taken, its function waits for the release. So releases cannot fall behind
//! without a limit.
//!
//! The next request for a key follows its release on the same connection. But a server can need the release twice, for example if
//! it does not know the script. So a call that finds the lock busy asks again when that release has ended.

use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use tokio::time::sleep;

use super::{Release, Started};
use crate::key::LockKey;
use crate::quorum::replies::Inbox;
use crate::util::mutex::Locked;

const MOST: u16 = 4096;

type Place = Mutex<Weak<Inbox<Started>>>;

/// See the [module](self). The table exists from the first such release on.
#[derive(Debug, Default)]
pub(crate) struct Background(OnceLock<Box<[Place]>>);

impl Background {
    /// Keeps the release if there is a place for it.
    pub(in crate::quorum) fn add(&self, release: &mut Release) {
        self.0
            .get_or_init(|| (0..MOST).map(|_| Place::default()).collect());
        let Some(place) = self.place(release.key()) else {
            return;
        };
        let mut place = place.locked();
        release.is_in_background = place.upgrade().is_none_or(|earlier| earlier.is_clear());
        if release.is_in_background {
            *place = Arc::downgrade(&release.inbox);
        }
    }

    /// The release of this key that is still on its way.
    pub(crate) fn on_its_way(&self, key: &LockKey) -> Option<OnItsWay> {
        let inbox = self.place(key)?.locked().upgrade()?;
        (inbox.collector.releasing.key == *key && !inbox.is_clear()).then_some(OnItsWay(inbox))
    }

    fn place(&self, key: &LockKey) -> Option<&Place> {
        let places = self.0.get()?;
        places.get(usize::try_from(key.digest() % u64::from(MOST)).ok()?)
    }
}

/// A release whose result was not clear when a call began to ask.
#[derive(Debug)]
pub(crate) struct OnItsWay(Arc<Inbox<Started>>);

impl OnItsWay {
    /// Each node answers within its timeout. This polls, because an inbox wakes only one caller.
    pub(crate) async fn ended(self) {
        while !self.0.is_clear() {
            sleep(Duration::from_millis(1)).await;
        }
    }
}

//! Keeps a user's wall clock off the thread that renews locks, where a slow closure would delay all renewals.

use std::sync::Mutex;
use std::time::{Instant, SystemTime};

use crate::telemetry::is_renewing_thread;
use crate::util::mutex::Locked;
use crate::util::wall_clock::after;

/// Wraps `read` so that the renewing thread extrapolates from the last reading instead of calling it.
///
/// Code that starts background work must read the clock first if that work needs the time. Until the first reading,
/// the extrapolation starts from the system clock.
pub(super) fn off_renewing_thread(read: impl Fn() -> SystemTime) -> impl Fn() -> SystemTime {
    let last_reading = Mutex::new((SystemTime::now(), Instant::now()));
    move || {
        if is_renewing_thread() {
            let (time, read_at) = *last_reading.locked();
            return after(time, read_at.elapsed());
        }
        let time = read();
        *last_reading.locked() = (time, Instant::now());
        time
    }
}

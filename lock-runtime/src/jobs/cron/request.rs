//! The `cron`, `zone` and `catch_up` builder methods of `LockRequest`.

use std::sync::Arc;
use std::time::Duration;

use super::ToCron;
use crate::jobs::Once;
use crate::manager::LockRequest;
use crate::schedule::Timetable;

const DEFAULT_CATCH_UP: Duration = Duration::from_hours(1);

impl LockRequest {
    /// Makes this a job that succeeds once per due time of a [`Cron`](crate::Cron) schedule, across all processes.
    ///
    /// Use [`repeat`](crate::LockManager::repeat) to call it on schedule. A call returns
    /// [`AlreadyDone`](crate::LockError::AlreadyDone) if the job has succeeded for the most recent due time,
    /// [`NotDue`](crate::LockError::NotDue) if the [`catch_up`](LockRequest::catch_up) window has closed, and
    /// [`InvalidCall`](crate::LockError::InvalidCall) if the expression or zone is invalid.
    ///
    /// Timers can fire slightly early. Outside `repeat`, a call with nothing to do therefore waits for the next due
    /// time if that is at most a second away, or half a second for a job that runs every second.
    ///
    /// Requires the `cron` feature.
    #[doc(alias = "schedule")]
    pub fn cron(mut self, schedule: &(impl ToCron + ?Sized)) -> LockRequest<Once> {
        let timetable = schedule.to_cron().map(|cron| Timetable {
            calendar: Arc::new(cron),
            catch_up: DEFAULT_CATCH_UP,
        });
        self.options.cron = Some(Box::new(timetable.map_err(|error| error.to_string())));
        self.typed()
    }
}

impl LockRequest<Once> {
    /// Sets the time zone for [`cron`](LockRequest::cron), such as `Europe/Berlin`. The default is the `Cron`'s own
    /// zone, or UTC.
    ///
    /// Requires the `cron` feature.
    #[doc(alias = "timezone")]
    pub fn zone(self, zone: &str) -> Self {
        self.map_timetable("zone", |timetable| {
            Ok(Timetable {
                calendar: timetable.calendar.in_zone(zone)?,
                ..timetable
            })
        })
    }

    /// Sets how long after its due time a [`cron`](LockRequest::cron) run may still start. The default is one hour.
    ///
    /// The window must be at least one second, and closes at the next due time at the latest.
    ///
    /// Requires the `cron` feature.
    #[doc(alias = "misfire")]
    pub fn catch_up(self, catch_up: Duration) -> Self {
        self.map_timetable("catch_up", |timetable| {
            if catch_up < Duration::from_secs(1) {
                return Err(format!(
                    "`catch_up` is {catch_up:?}, but must be at least 1s"
                ));
            }
            Ok(Timetable {
                catch_up,
                ..timetable
            })
        })
    }

    fn map_timetable(
        mut self,
        setting: &str,
        change: impl FnOnce(Timetable) -> Result<Timetable, String>,
    ) -> Self {
        self.options.cron = Some(Box::new(match self.options.cron.take() {
            Some(timetable) => timetable.and_then(change),
            None => Err(format!("`{setting}` has no effect without `cron`")),
        }));
        self
    }
}

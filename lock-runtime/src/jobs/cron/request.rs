//! The settings of a request with a cron expression.

use std::sync::Arc;
use std::time::Duration;

use super::ToCron;
use crate::jobs::Once;
use crate::manager::LockRequest;
use crate::options::Timetable;

const DEFAULT_CATCH_UP: Duration = Duration::from_secs(3600);

impl LockRequest {
    /// Runs the job successfully once for each due time of a [`Cron`](crate::Cron), over all processes.
    /// [`repeat`](crate::LockManager::repeat) calls it at the right times.
    ///
    /// Needs the feature `cron`.
    ///
    /// A call returns [`AlreadyDone`](crate::LockError::AlreadyDone) if the last due time has succeeded, and
    /// [`NotDue`](crate::LockError::NotDue) if its [`catch_up`](LockRequest::catch_up) is over. With an invalid expression or
    /// zone, it returns [`InvalidCall`](crate::LockError::InvalidCall).
    ///
    /// A timer may be a little early. So a call outside of `repeat` that has nothing to do sleeps if the next due time is at most a second away.
    /// For a job of each second, the limit is half a second.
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
    /// The time zone of [`cron`](LockRequest::cron), such as `Europe/Berlin`. Default: UTC, or the zone of the `Cron`.
    ///
    /// Needs the feature `cron`.
    pub fn zone(self, zone: &str) -> Self {
        self.change("zone", |timetable| {
            Ok(Timetable {
                calendar: timetable.calendar.in_zone(zone)?,
                ..timetable
            })
        })
    }

    /// How long after its due time a run of [`cron`](LockRequest::cron) may still begin. It is at least a second, and
    /// always ends at the next due time. Default: one hour.
    ///
    /// Needs the feature `cron`.
    pub fn catch_up(self, catch_up: Duration) -> Self {
        self.change("catch_up", |timetable| {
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

    fn change(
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

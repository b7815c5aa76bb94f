//! Cron expressions. `croner` and `jiff` compute the due times.

#[cfg(test)]
mod properties;
mod request;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

use crate::schedule::Calendar;

/// A cron expression with a time zone.
///
/// If the expression comes from configuration, parse it at startup to catch mistakes early.
///
/// An expression has five fields: minute, hour, day of month, month and weekday. With six fields, seconds come
/// first, and weekdays need names. With five, Monday is 1, and Sunday is 0 or 7. `@hourly`, `@daily`, `@weekly`, `@monthly` and `@yearly` also work, and a
/// prefix such as `CRON_TZ=Asia/Tokyo` sets the zone.
///
/// | Expression | Due |
/// |---|---|
/// | `4/10 * * * *` | At minute 4, 14, 24 and so on |
/// | `0 0 22-2 ? * FRI-MON *` | Hourly from 22:00 to 02:00, Friday to Monday |
/// | `CRON_TZ=Asia/Tokyo 0 12 * * *` | At noon in Tokyo. The call fails if its `zone` names another zone. |
/// | `@weekly` | At 00:00 on Sunday |
///
/// If both day of month and weekday are set, either one can match. To require both, as Spring does, write `+MON`.
///
/// Unsupported forms such as `@every 5m`, `@reboot`, a fixed year, `L-3` and `H` are rejected with an error that
/// suggests a fix. So are these forms, which are easy to misread:
///
/// | Rejected form | Example | Write |
/// |---|---|---|
/// | A bare `*` in the seconds or minutes, if a larger time field has a single value or a step above 1 | `* 3 * * *` | `0 3 * * *` for one run, or `*/1 3 * * *` for 60 |
/// | Both day fields without `+`, if there are six fields and the seconds are `0` | `0 0 9 13 * FRI` | `0 0 9 13 * +FRI` to require both, or `0 9 13 * FRI` for either |
/// | A range of exactly seven days, if the weekday is set without `+` | `0 9 1-7 * MON` | `0 9 1-7 * +MON` for the first Monday, or `0 9 1-7/1 * MON` for either |
/// | A step after `*` in one day field, if the other is set without `+` | `0 3 */2 * MON` | `0 3 */2 * +MON` to require both, or `0 3 1-31/2 * MON` for either |
/// | A step beyond its field's range | `*/90 * * * *` | `every = "90m"` |
///
/// Requires the `cron` feature.
///
/// # Examples
///
/// ```
/// let nightly = "0 3 * * *"
///     .parse::<lock_runtime::Cron>()?
///     .zone("Europe/Berlin")?;
/// assert_eq!(nightly.to_string(), "0 3 * * * in Europe/Berlin");
/// # Ok::<(), lock_runtime::CronError>(())
/// ```
#[doc(alias = "crontab")]
#[derive(Clone)]
pub struct Cron {
    pattern: Arc<croner::Cron>,
    zone: TimeZone,
    /// Whether `zone` came from a `CRON_TZ` or `TZ` prefix in the expression.
    has_own_zone: bool,
}

/// The error returned for an invalid cron expression or time zone.
///
/// Requires the `cron` feature.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CronError(String);

impl Cron {
    /// Sets the time zone in which the expression is evaluated, replacing UTC or its `CRON_TZ`.
    ///
    /// # Errors
    ///
    /// Returns an error unless `name` is an IANA time zone, such as `Europe/Berlin`.
    pub fn zone(self, name: &str) -> Result<Self, CronError> {
        Ok(Self {
            zone: lock_cron::zone(name).map_err(CronError)?,
            has_own_zone: false,
            ..self
        })
    }

    /// Returns the first due time after `time`, or `None` outside the years 1970 to 5000.
    #[must_use]
    pub fn next_after(&self, time: SystemTime) -> Option<SystemTime> {
        let due = self
            .pattern
            .find_next_occurrence(&self.local_time(time)?, false)
            .ok()?;
        due.timestamp().try_into().ok()
    }

    /// Converts `time` to the schedule's zone, truncated to whole seconds so that all replicas compute the same due
    /// time.
    fn local_time(&self, time: SystemTime) -> Option<ZonedDateTime> {
        let second = time
            .duration_since(UNIX_EPOCH)
            .ok()?
            .as_secs()
            .try_into()
            .ok()?;
        Some(
            Timestamp::from_second(second)
                .ok()?
                .to_zoned_datetime(self.zone.clone()),
        )
    }
}

impl Calendar for Cron {
    fn last(&self, time: SystemTime) -> Option<SystemTime> {
        let due = self
            .pattern
            .find_previous_occurrence(&self.local_time(time)?, true)
            .ok()?;
        due.timestamp().try_into().ok()
    }

    fn next(&self, time: SystemTime) -> Option<SystemTime> {
        self.next_after(time)
    }

    fn skips_short_months(&self) -> bool {
        lock_cron::skips_short_months(&self.pattern)
    }

    fn in_zone(&self, zone: &str) -> Result<Arc<dyn Calendar>, String> {
        let moved = self.clone().zone(zone).map_err(|error| error.0)?;
        if self.has_own_zone && moved.zone.iana_name() != self.zone.iana_name() {
            return Err(format!(
                "`zone` is {zone:?}, but CRON_TZ in the expression names another zone; remove one"
            ));
        }
        Ok(Arc::new(moved))
    }
}

impl FromStr for Cron {
    type Err = CronError;

    fn from_str(text: &str) -> Result<Self, CronError> {
        let (pattern, zone) = lock_cron::read(text)
            .map_err(|reason| CronError(format!("invalid cron expression {text:?}: {reason}")))?;
        Ok(Self {
            pattern: Arc::new(pattern),
            has_own_zone: zone.is_some(),
            zone: zone.unwrap_or(TimeZone::UTC),
        })
    }
}

impl fmt::Display for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let zone = self.zone.iana_name().unwrap_or("UTC");
        write!(f, "{} in {zone}", self.pattern.as_str())
    }
}

impl fmt::Debug for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cron({self})")
    }
}

/// A value that `cron` accepts: a [`Cron`] or a string.
///
/// Requires the `cron` feature.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a cron schedule",
    note = "use a string, as in `cron = \"0 3 * * *\"`, or a `lock_runtime::Cron`"
)]
pub trait ToCron {
    /// Converts the value to a schedule.
    ///
    /// # Errors
    ///
    /// Returns an error if the string is not a valid cron expression.
    fn to_cron(&self) -> Result<Cron, CronError>;
}

impl ToCron for Cron {
    fn to_cron(&self) -> Result<Cron, CronError> {
        Ok(self.clone())
    }
}

impl ToCron for str {
    fn to_cron(&self) -> Result<Cron, CronError> {
        self.parse()
    }
}

impl ToCron for String {
    fn to_cron(&self) -> Result<Cron, CronError> {
        self.parse()
    }
}

impl<T: ToCron + ?Sized> ToCron for &T {
    fn to_cron(&self) -> Result<Cron, CronError> {
        T::to_cron(self)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// `repeat` searches forwards for a due time, and the call then searches backwards, so the two must agree.
    #[test]
    fn both_directions_find_the_same_due_times_when_the_offset_changes() {
        let changes = [
            ("Europe/Berlin", "2025-03-29"),
            ("Europe/Berlin", "2025-10-25"),
            ("America/Santiago", "2025-09-06"),
            ("America/Santiago", "2025-04-05"),
            ("Australia/Lord_Howe", "2025-10-04"),
            ("Australia/Lord_Howe", "2025-04-05"),
        ];
        for (zone, day) in changes {
            for text in [
                "@daily",
                "15 2 * * *",
                "45 1,2,23 * * *",
                "0 3 * * *",
                "*/20 * * * *",
                "0 */2 * * *",
            ] {
                let cron = text
                    .parse::<Cron>()
                    .and_then(|cron| cron.zone(zone))
                    .expect("valid");
                let start = humantime::parse_rfc3339(&format!("{day}T12:00:00Z")).expect("a time");
                let mut due = cron.last(start).expect("a due time");
                for now in (0..96).map(|step| start + Duration::from_secs(900 * step)) {
                    while let Some(next) = cron.next(due).filter(|next| *next <= now) {
                        due = next;
                    }
                    assert_eq!(cron.last(now), Some(due), "{cron} at {now:?}");
                }
            }
        }
    }
}

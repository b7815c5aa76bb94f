//! Detects a schedule that is due at other times in the machine's zone than in UTC. A crontab line would start `lockctl`
//! outside the catch-up window, and the job would be skipped every time.

use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use lock_runtime::Cron;

use crate::exit::{Exit, USAGE};

/// Samples at this interval fall on every hour of the day, weekday and month within a year.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(25 * 3600);
const SAMPLES: u32 = 366;

pub(super) fn check_same_as_local(in_utc: &Cron) -> Result<(), Exit> {
    let zone = TimeZone::system();
    let now = SystemTime::now();
    let mut samples = (0..SAMPLES).map(|sample| now + SAMPLE_INTERVAL * sample);
    if !samples.any(|time| differs_after(in_utc, &zone, time) == Some(true)) {
        return Ok(());
    }
    let name = zone.iana_name().unwrap_or("NAME");
    Err(Exit::new(
        USAGE,
        format!(
            "--cron needs --zone, because its due times differ between UTC and this machine's time zone. If this job already works, \
             --zone UTC keeps its due times, whereas another zone can repeat a run. A new crontab line needs the machine's zone: --zone {name}"
        ),
    ))
}

/// Whether the next due time after `time` differs, judging by the offset of `zone` at that moment.
fn differs_after(in_utc: &Cron, zone: &TimeZone, time: SystemTime) -> Option<bool> {
    let offset = zone.to_offset(Timestamp::try_from(time).ok()?).seconds();
    let shift = Duration::from_secs(offset.unsigned_abs().into());
    // The comparison is symmetric, so the offset's sign does not matter.
    Some(offset != 0 && in_utc.next_after(time + shift)? != in_utc.next_after(time)? + shift)
}

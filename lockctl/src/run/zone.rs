//! Detects a schedule that is due at other times in the scheduler's zone than in UTC. A crontab line would start `lockctl`
//! outside the catch-up window, and the job would be skipped every time.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};
use std::{env, fs};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use lock_runtime::Cron;

use crate::exit::{Exit, USAGE};

/// Samples at this interval fall on every hour of the day, weekday and month within a year.
const SAMPLE_INTERVAL: Duration = Duration::from_hours(25);
const SAMPLES: u32 = 366;

/// Stands in a message for a zone whose name is unknown.
const UNNAMED: &str = "NAME";

pub(super) fn check_same_as_local(in_utc: &Cron) -> Result<(), Exit> {
    let zones = scheduler_zones();
    let now = SystemTime::now();
    let differs = |(_, zone): &(&str, TimeZone)| {
        let mut samples = (0..SAMPLES).map(|sample| now + SAMPLE_INTERVAL * sample);
        samples.any(|time| differs_after(in_utc, zone, time) == Some(true))
    };
    if !zones.iter().any(differs) {
        return Ok(());
    }

    let names: BTreeSet<&str> = zones.iter().map(|(_, zone)| name(zone)).collect();
    let advice = match names.first() {
        Some(name) if names.len() == 1 => format!("the machine's zone: --zone {name}"),
        _ => {
            let describe =
                |(source, zone): &(&str, TimeZone)| format!("{source} is {}", name(zone));
            let sources: Vec<_> = zones.iter().map(describe).collect();
            format!(
                "the zone that its scheduler uses: {}. Debian's cron ignores TZ and CRON_TZ, whereas cronie follows CRON_TZ",
                sources.join(", ")
            )
        }
    };
    Err(Exit::new(
        USAGE,
        format!(
            "--cron needs --zone, because its due times differ between UTC and a time zone of this machine. If this job already works, \
             --zone UTC keeps its due times, whereas another zone can repeat a run. A new crontab line needs {advice}"
        ),
    ))
}

/// Lists the zones that may have started this process, each with its source.
fn scheduler_zones() -> Vec<(&'static str, TimeZone)> {
    let cron = env::var("CRON_TZ").ok();
    let cron = cron.and_then(|name| {
        let name = name.trim_start_matches(':').to_owned();
        TimeZone::get(&name)
            .or_else(|_| TimeZone::posix(&name))
            .ok()
    });
    let process = env::var_os("TZ").map(|_| TimeZone::system());
    let zones = [
        ("CRON_TZ", cron),
        ("TZ", process),
        ("the machine's zone", Some(machine_zone())),
    ];
    let zones = zones.into_iter();
    zones
        .filter_map(|(source, zone)| Some((source, zone?)))
        .collect()
}

/// Reads the machine's zone. Unlike `TimeZone::system`, this ignores `TZ`.
fn machine_zone() -> TimeZone {
    const FILE: &str = "/etc/localtime";
    let target = fs::read_link(FILE).unwrap_or_default();
    let target = target.to_string_lossy();
    let name = target
        .rsplit_once("zoneinfo/")
        .map_or(UNNAMED, |(_, name)| name);
    let zone = fs::read(FILE)
        .ok()
        .and_then(|data| TimeZone::tzif(name, &data).ok());
    zone.unwrap_or(TimeZone::UTC)
}

fn name(zone: &TimeZone) -> &str {
    zone.iana_name().unwrap_or(UNNAMED)
}

/// Whether the next due time after `time` differs, judging by the offset of `zone` at that moment.
fn differs_after(in_utc: &Cron, zone: &TimeZone, time: SystemTime) -> Option<bool> {
    let offset = zone.to_offset(Timestamp::try_from(time).ok()?).seconds();
    let shift = Duration::from_secs(offset.unsigned_abs().into());
    // The comparison is symmetric, so the offset's sign does not matter.
    Some(offset != 0 && in_utc.next_after(time + shift)? != in_utc.next_after(time)? + shift)
}

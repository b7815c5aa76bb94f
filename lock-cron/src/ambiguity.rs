//! Rejects the valid cron expressions that mean something else in another tool or are a likely slip, and suggests both
//! meanings.

use super::{FIELDS, WEEKDAYS, pattern};

const HOUR: usize = 2;
const DAY: usize = 3;
const WEEKDAY: usize = 5;

struct Ambiguity {
    cause: String,
    /// The fields for the due times that `croner` would compute.
    kept: Vec<String>,
    other: Other,
}

/// The other likely meaning.
enum Other {
    Unknown,
    Fields(&'static str, Vec<String>),
    Period(String),
}

/// Checks five or six valid fields. The suggestions keep `zone_prefix`.
pub(super) fn check(zone_prefix: Option<&str>, words: &[&str]) -> Result<(), String> {
    let fields: Vec<_> = words.iter().map(|word| word.to_uppercase()).collect();
    let Some(Ambiguity { cause, kept, other }) = find(&fields) else {
        return Ok(());
    };
    let spell = |fields| {
        let words: Vec<_> = zone_prefix
            .map(str::to_owned)
            .into_iter()
            .chain(unambiguous(fields))
            .collect();
        words.join(" ")
    };
    let other = match other {
        Other::Fields(meaning, fields) if is_valid(&fields) => {
            format!("; {meaning}, write {:?}", spell(fields))
        }
        Other::Fields(..) | Other::Unknown => String::new(),
        Other::Period(period) => {
            format!("; for a fixed period, use `every = {period:?}` in place of `cron`")
        }
    };
    Err(format!(
        "{cause}; to keep the due times of a deployed job, write {:?}{other}",
        spell(kept)
    ))
}

/// The other meaning can be invalid. For example, `1-7` and `+MON#2` are never due together.
fn is_valid(fields: &[String]) -> bool {
    let words: Vec<_> = fields.iter().map(String::as_str).collect();
    pattern(&words).is_ok()
}

/// Only the first ambiguity is explained, so those that add the most due times come first.
fn find(fields: &[String]) -> Option<Ambiguity> {
    bare_star(fields)
        .or_else(|| two_day_fields(fields))
        .or_else(|| week_of_month(fields))
        .or_else(|| long_step(fields))
        .or_else(|| numeric_weekday(fields))
        .or_else(|| stepped_star(fields))
}

fn unambiguous(mut fields: Vec<String>) -> Vec<String> {
    // Each round removes one ambiguous form, and adds none.
    while let Some(ambiguity) = find(&fields) {
        fields = ambiguity.kept;
    }
    fields
}

/// Returns the index of the field at this position of [`FIELDS`].
fn index(fields: &[String], position: usize) -> usize {
    position + fields.len() - FIELDS.len()
}

/// Replaces each entry of one field's list.
fn changed(fields: &[String], index: usize, change: impl Fn(&str) -> String) -> Vec<String> {
    let mut fields = fields.to_vec();
    let list = fields[index].trim_start_matches('+');
    let plus = &fields[index][..fields[index].len() - list.len()];
    let items: Vec<_> = list.split(',').map(change).collect();
    fields[index] = format!("{plus}{}", items.join(","));
    fields
}

/// Returns the step of a list entry such as `4/10`.
fn step(item: &str) -> Option<usize> {
    item.split_once('/')?.1.parse().ok()
}

/// `* 3 * * *` looks like a daily job, but is due in every minute of that hour. A range, as in `* 9-17 * * *`, shows
/// that this is intended.
fn bare_star(fields: &[String]) -> Option<Ambiguity> {
    let picks_values = |list: &String| {
        list.split(',')
            .any(|item| item.parse::<usize>().is_ok() || step(item) > Some(1))
    };
    let times = &fields[..=index(fields, HOUR)];
    let smaller = &times[..times.iter().rposition(picks_values)?];
    let star = smaller.iter().rposition(|list| list == "*")?;
    let name = FIELDS[FIELDS.len() - fields.len() + star].name;

    let with_stars_as = |replacement: &str| {
        let mut fields = fields.to_vec();
        for list in fields[..=star].iter_mut().filter(|list| *list == "*") {
            replacement.clone_into(list);
        }
        fields
    };
    Some(Ambiguity {
        cause: format!("the {name} is `*`, so the job is due in every {name} instead of once"),
        // Unlike `0-59`, this is still a wildcard when daylight saving time begins or ends.
        kept: with_stars_as("*/1"),
        other: Other::Fields("to run only in the first one", with_stars_as("0")),
    })
}

/// Whether both day fields are restricted, and a day needs to match only one of them.
fn matches_either_day(fields: &[String]) -> bool {
    let (day, weekday) = (&fields[index(fields, DAY)], &fields[index(fields, WEEKDAY)]);
    // `croner` decides this by the first entry of the list.
    let is_restricted = |list: &str| !matches!(list.split(',').next(), Some("*" | "?"));
    is_restricted(day) && is_restricted(weekday) && !weekday.starts_with('+')
}

/// Six fields suggest Spring or Rust's `cron` crate, which require both day fields to match. Unless the seconds are 0,
/// five fields cannot express that either may match, so the expression is accepted.
fn two_day_fields(fields: &[String]) -> Option<Ambiguity> {
    let has_second_zero = fields.len() == FIELDS.len() && fields[0].parse() == Ok(0_usize);
    if !has_second_zero || !matches_either_day(fields) {
        return None;
    }

    let mut both = fields.to_vec();
    both[WEEKDAY].insert(0, '+');
    let cause = "with six fields, tools differ on whether the day and the weekday must both match";
    Some(Ambiguity {
        cause: cause.to_owned(),
        kept: fields[1..].to_vec(),
        other: Other::Fields("to require both, as Spring does", both),
    })
}

/// `0 6 1-7 * MON` looks like the first Monday, but is due on all seven days and on every Monday. [`stepped_star`] offers
/// the same choice for its own forms.
fn week_of_month(fields: &[String]) -> Option<Ambiguity> {
    let (day, weekday) = (index(fields, DAY), index(fields, WEEKDAY));
    let has_week = fields[day].split(',').any(is_seven_days);
    if !has_week || !matches_either_day(fields) || stepped_star(fields).is_some() {
        return None;
    }

    let kept = changed(fields, day, |item| {
        let step = if is_seven_days(item) { "/1" } else { "" };
        format!("{item}{step}")
    });
    let mut both = fields.to_vec();
    both[weekday].insert(0, '+');
    let cause = "the job is due on each of the seven days, and also on that weekday in every week";
    Some(Ambiguity {
        cause: cause.to_owned(),
        kept,
        other: Other::Fields("for only that weekday among the seven days", both),
    })
}

/// Whether a list entry is a range such as `8-14`, without a step.
fn is_seven_days(item: &str) -> bool {
    let number = |text: &str| text.parse::<usize>().ok();
    let range = item.split_once('-');
    range.and_then(|(first, last)| number(last)?.checked_sub(number(first)?)) == Some(6)
}

/// A step such as `*/90` starts again with every hour, so it matches only the first minute.
fn long_step(fields: &[String]) -> Option<Ambiguity> {
    let definitions = &FIELDS[FIELDS.len() - fields.len()..];
    definitions.iter().enumerate().find_map(|(index, field)| {
        let count = match field.name {
            "weekday" => 7,
            _ => field.last - field.first + 1,
        };
        let step_of = |item: &str| step(item).filter(|step| *step > count);
        let step = fields[index].split(',').find_map(step_of)?;
        // A single value in place of the step would change the due times when daylight saving time begins or ends.
        let kept = changed(fields, index, |item| match item.split_once('/') {
            Some((range, _)) if step_of(item).is_some() => format!("{range}/{count}"),
            _ => item.to_owned(),
        });
        let period = match field.name {
            "month" => format!("{}d", step.saturating_mul(30)),
            "weekday" => format!("{step}d"),
            name => format!("{step}{}", &name[..1]),
        };
        Some(Ambiguity {
            cause: format!(
                "the step {step} is beyond the range of the {}, so only one value matches",
                field.name
            ),
            kept,
            other: Other::Period(period),
        })
    })
}

/// Tools with six fields count Sunday as 0 or as 1.
fn numeric_weekday(fields: &[String]) -> Option<Ambiguity> {
    let list = fields.get(WEEKDAY)?;
    let with_sunday = |sunday| changed(fields, WEEKDAY, |item| with_names(item, sunday));
    let kept = with_sunday(0);
    if kept == fields {
        return None;
    }
    // Quartz has no weekday 0.
    let other = if list.contains('0') {
        Other::Unknown
    } else {
        Other::Fields("for the meaning in Quartz", with_sunday(1))
    };
    let cause = "with six fields, weekdays need names, because Quartz and Rust's cron crate count Sunday as 1, and others as 0";
    Some(Ambiguity {
        cause: cause.to_owned(),
        kept,
        other,
    })
}

/// Replaces the numbers of weekdays in an entry such as `2-6/2`, `5#2` or `5L`.
fn with_names(item: &str, sunday: usize) -> String {
    let (days, rest) = item.split_at(item.find(['/', '#', 'L']).unwrap_or(item.len()));
    let name = |day: &str| {
        let number = day
            .parse::<usize>()
            .ok()
            .map(|number| (number % 7 + 7 - sunday) % 7);
        let name = number.and_then(|number| WEEKDAYS.split(' ').nth(number));
        name.map_or(day, |name| &name[..3]).to_owned()
    };
    match days.split_once('-') {
        // These ranges are the whole week, whereas `SUN-SUN` is one day.
        Some(("0" | "00", "7" | "07" | "SUN") | ("SUN", "7")) => format!("SUN-SAT{rest}"),
        Some((from, to)) if from == to && name(from) != from => name(from),
        Some((from, to)) => format!("{}-{}{rest}", name(from), name(to)),
        None => name(days) + rest,
    }
}

/// If both day fields are restricted, either can match. With a star in one of them, cronie requires both.
fn stepped_star(fields: &[String]) -> Option<Ambiguity> {
    let (day, weekday) = (index(fields, DAY), index(fields, WEEKDAY));
    let has_stepped_star =
        |index: usize| fields[index].split(',').any(|item| item.starts_with("*/"));
    if !matches_either_day(fields) || !has_stepped_star(day) && !has_stepped_star(weekday) {
        return None;
    }
    let kept = changed(fields, day, |item| item.replace("*/", "1-31/"));
    let kept = changed(&kept, weekday, |item| item.replace("*/", "SUN-SAT/"));
    let mut both = kept.clone();
    both[weekday].insert(0, '+');
    Some(Ambiguity {
        cause:
            "with a step after `*`, tools differ on whether the day and the weekday must both match"
                .to_owned(),
        kept,
        other: Other::Fields("to require both, as cronie does", both),
    })
}

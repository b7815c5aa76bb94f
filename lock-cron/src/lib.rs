//! Translates crontab, Quartz, Spring and robfig/cron expressions into `croner` syntax, and explains invalid ones.

mod ambiguity;

use croner::parser::{CronParser, FixedTimeRule, Year};
use jiff::Timestamp;
use jiff::tz::{TimeZone, TimeZoneDatabase};

const FORMAT_HINT: &str = "write minute, hour, day, month and weekday, as in \"0 3 * * *\"";

const NO_YEAR: &str =
    "it ends with a year, but a schedule has no year; remove it, and let the job check the year";

const USE_NAMES: &str = "Quartz counts Sunday as 1, and crontab as 0; write names, as in MON-FRI";

struct Field {
    name: &'static str,
    first: usize,
    last: usize,
    /// The space-separated names of the field's values, starting at `first`. Empty if the field is purely numeric.
    names: &'static str,
}

const fn field(name: &'static str, first: usize, last: usize, names: &'static str) -> Field {
    Field {
        name,
        first,
        last,
        names,
    }
}

const MONTHS: &str =
    "JANUARY FEBRUARY MARCH APRIL MAY JUNE JULY AUGUST SEPTEMBER OCTOBER NOVEMBER DECEMBER";

const WEEKDAYS: &str = "SUNDAY MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY";

const FIELDS: [Field; 6] = [
    field("second", 0, 59, ""),
    field("minute", 0, 59, ""),
    field("hour", 0, 23, ""),
    field("day", 1, 31, ""),
    field("month", 1, 12, MONTHS),
    field("weekday", 0, 7, WEEKDAYS),
];

/// Parses an expression into its pattern and the zone of its `CRON_TZ` or `TZ` prefix, if any.
///
/// # Errors
///
/// Returns the cause and the fix.
pub fn read(text: &str) -> Result<(croner::Cron, Option<TimeZone>), String> {
    let mut words: Vec<_> = text.split_whitespace().collect();
    let zone_prefix = words.first().filter(|word| word.contains('=')).copied();
    let own_zone = match words.first().and_then(|word| word.split_once('=')) {
        Some(("CRON_TZ" | "TZ", name)) => {
            words.remove(0);
            Some(zone(name.trim_matches(['"', '\'']))?)
        }
        _ => None,
    };
    let pattern = pattern(&words)?;
    if words.len() > 1 {
        ambiguity::check(zone_prefix, &words[..words.len().min(6)])?;
    }
    Ok((pattern, own_zone))
}

/// Parses the words after the zone prefix, which may still be ambiguous.
fn pattern(words: &[&str]) -> Result<croner::Cron, String> {
    let pattern = parse(&translate(words)?)?;
    let start = Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::UTC);
    match pattern.find_next_occurrence(&start, false) {
        Ok(_) => Ok(pattern),
        Err(_) => Err(format!("it is never due; {FORMAT_HINT}")),
    }
}

/// Whether a pattern from [`read`] has any month and weekday, and only days above 28.
#[must_use]
pub fn skips_short_months(pattern: &croner::Cron) -> bool {
    // A range that wraps around has been split, so its first number is its lowest.
    let is_late = |item: &str| {
        let first = item.split(|it: char| !it.is_ascii_digit()).next();
        first.and_then(|it| it.parse::<u8>().ok()) > Some(28)
    };
    let fields: Vec<_> = pattern.as_str().split_whitespace().collect();
    matches!(*fields, [.., days, "*", "*" | "?"] if days.split(',').all(is_late))
}

/// Looks up a time zone in the bundled tzdb, because system zone files can differ between replicas.
///
/// # Errors
///
/// Returns a message if the zone is unknown.
pub fn zone(name: &str) -> Result<TimeZone, String> {
    // A name that was read from a file can have a line ending or a byte order mark.
    let name = name.trim_matches(|it: char| it.is_whitespace() || it == '\u{feff}');
    let zone = TimeZoneDatabase::bundled().get(name).ok();
    zone.filter(|zone| !zone.is_unknown()).ok_or_else(|| {
        format!("unknown time zone {name:?}; use an IANA name, such as \"Europe/Berlin\"")
    })
}

fn parse(text: &str) -> Result<croner::Cron, String> {
    let parser = CronParser::builder()
        .year(Year::Disallowed)
        // Accept `4/10` as shorthand for `4-59/10`.
        .sloppy_ranges(true)
        // Treat lists as fixed times, so that `30 2,14 * * *` runs exactly twice even on the days when daylight saving
        // time begins or ends.
        .fixed_time_rule(FixedTimeRule::NoWildcard)
        .build();
    parser.parse(text).map_err(|error| {
        let error = error.to_string();
        let reason = error.split_once(": ").map_or(&*error, |(_, reason)| reason);
        format!("{}; {FORMAT_HINT}", reason.trim_end_matches('.'))
    })
}

fn translate(words: &[&str]) -> Result<String, String> {
    let has_digit_first = |word: &str| word.starts_with(|c: char| c.is_ascii_digit());
    match words {
        [_, .., last] if zone(last).is_ok() => Err(
            "it ends with a time zone; move that to `zone`, or to `--zone` in lockctl".to_owned(),
        ),
        ["@every", period @ ..] if !period.is_empty() => Err(use_every(&period.join(" "))),
        [period] if has_digit_first(period) && period.ends_with(['s', 'm', 'h', 'd']) => {
            Err(use_every(period))
        }
        [name, rest @ ..] if name.starts_with('@') => match (nickname(name)?, rest) {
            (pattern, []) => Ok(pattern),
            _ => Err(format!("text follows {name}; remove it")),
        },
        _ => translate_fields(words)
            .map_err(|reason| trailing_text_error(words).map_or(reason, str::to_owned)),
    }
}

fn use_every(period: &str) -> String {
    format!("it is a period; use `every = {period:?}` in place of `cron`")
}

fn nickname(name: &str) -> Result<String, String> {
    match &*name.to_ascii_lowercase() {
        "@midnight" => Ok("@daily".to_owned()),
        "@hourly" | "@daily" | "@weekly" | "@monthly" | "@yearly" | "@annually" => {
            Ok(name.to_owned())
        }
        "@reboot" => Err(
            "@reboot has no due time; call a function without `cron` when the service starts"
                .to_owned(),
        ),
        _ => Err(format!(
            "{name} is unknown; write @hourly, @daily, @weekly, @monthly or @yearly"
        )),
    }
}

/// Returns a more specific error if five valid fields are followed by a year, a command or a comment.
fn trailing_text_error(words: &[&str]) -> Option<&'static str> {
    let (schedule, rest) = words.split_at_checked(5)?;
    translate_fields(schedule).ok()?;
    let is_text = |word: &str| {
        let is_weekday = word
            .get(..3)
            .is_some_and(|name| FIELDS[5].value(&name.to_uppercase()).is_some());
        word.starts_with(|c: char| "#/.~$".contains(c) || c.is_ascii_lowercase()) && !is_weekday
    };
    match rest {
        [year] if starts_with_year(year) => Some(NO_YEAR),
        // The six-field format of AWS ends with a year and has no seconds field.
        [year] if schedule[4] == "?" || schedule[2] == "?" && *year == "*" => {
            Some("it ends with a year, but with six fields the second is first; remove the year")
        }
        [next, ..] if is_text(next) => {
            Some("text follows the five fields, such as a command or a comment; remove it")
        }
        _ => None,
    }
}

fn starts_with_year(word: &str) -> bool {
    word.bytes().take_while(u8::is_ascii_digit).count() == 4
}

fn translate_fields(words: &[&str]) -> Result<String, String> {
    let (words, has_year) = match words {
        [fields @ .., "*"] if fields.len() == 6 => (fields, true),
        [_, _, _, _, _, _, year] if starts_with_year(year) => return Err(NO_YEAR.to_owned()),
        _ if matches!(words.len(), 5 | 6) => (words, false),
        _ => {
            return Err(format!(
                "it needs 5 or 6 fields, not {}; {FORMAT_HINT}",
                words.len()
            ));
        }
    };
    let translated = words
        .iter()
        .zip(FIELDS.len() - words.len()..)
        .map(|(word, position)| {
            let Field {
                name, first, last, ..
            } = FIELDS[position];
            translate_field(word, position, has_year)
                .map_err(|reason| format!("the {name} ({first} to {last}) is {word:?}: {reason}"))
        });
    Ok(translated.collect::<Result<Vec<_>, _>>()?.join(" "))
}

/// Translates and validates one field. The field is parsed on its own, because `croner` errors do not say which field
/// is wrong.
fn translate_field(word: &str, position: usize, has_year: bool) -> Result<String, String> {
    let field = &FIELDS[position];
    let short = field
        .names
        .split_whitespace()
        .fold(word.to_uppercase(), |word, name| {
            word.replace(name, &name[..3])
        });
    let items = short.split(',').map(|item| field.translate(item, has_year));
    let translated = items.collect::<Result<Vec<_>, _>>()?.join(",");
    let mut alone = ["*"; 6];
    alone[position] = &translated;
    parse(&alone.join(" "))?;
    Ok(translated)
}

impl Field {
    /// Translates one uppercase entry of a comma-separated list. Splits a range that wraps around, and rejects
    /// ambiguous or unsupported forms.
    fn translate(&self, item: &str, has_year: bool) -> Result<String, &'static str> {
        let is_weekday = self.name == "weekday";
        let is_day = self.name == "day";
        let (range, step) = item
            .split_once('/')
            .map_or((item, None), |(range, step)| (range, Some(step)));
        let has_number = |text: &str| {
            text.split('#')
                .next()
                .is_some_and(|days| days.contains(|c: char| c.is_ascii_digit()))
        };
        if range == "H" || range.starts_with("H(") || range.contains('~') {
            return Err("replicas would not agree on a random value; write a number");
        } else if range == "?" && !is_day && !is_weekday {
            return Err(
                "only the day and the weekday can be `?`; write a number, or `*/1` for every value",
            );
        } else if is_day && range.starts_with("L-") {
            return Err(
                "an offset from the last day is not supported; write the possible days, as in 25-28, and let the job check the date",
            );
        } else if is_weekday && range == "L" {
            return Err(
                "tools differ on its meaning; write SAT for each Saturday, or FRIL for the last Friday of a month",
            );
        } else if is_weekday && step.is_some() && !range.contains(['*', '?', '-']) {
            return Err("tools differ on the end of the week; list the days, as in MON,WED,FRI");
        } else if is_weekday && has_year && has_number(range) {
            return Err(USE_NAMES);
        }
        let Some((from, to)) = range
            .split_once('-')
            .filter(|&(from, to)| self.wraps(from, to))
        else {
            return Ok(item.to_owned());
        };
        match step {
            Some(_) => Err("tools differ on a step in a range that wraps around; list the values"),
            None if is_weekday && has_number(range) => Err(USE_NAMES),
            None if is_weekday => Ok(format!("{from}-SAT,SUN-{to}")),
            None => Ok(format!("{from}-{},{}-{to}", self.last, self.first)),
        }
    }

    /// Whether a range wraps around, as `22-2` does. Ranges ending in `SUN` are excluded, because `croner` handles
    /// them.
    fn wraps(&self, from: &str, to: &str) -> bool {
        to != "SUN"
            && matches!((self.value(from), self.value(to)), (Some(from), Some(to)) if from > to)
    }

    fn value(&self, text: &str) -> Option<usize> {
        let position = self
            .names
            .split_whitespace()
            .position(|name| name[..3] == *text);
        position
            .map(|position| self.first + position)
            .or_else(|| text.parse().ok())
    }
}

//! What a service replica says about a job or a leader that it has. It is stored format 14, a line among the
//! [recent runs](super::run_list) that version 0.7 skips:
//!
//! ```text
//! 1 @announced <hash of the schedule, or `leader`> <Unix time in milliseconds> <name><tab><schedule>
//! ```

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::util::fmt::Escaped;
use crate::util::wall_clock::span;

/// The limit for each text, because a value of 4,096 bytes is no longer written.
const MAX_TEXT_BYTES: usize = 160;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Announced {
    /// The hash in the job's header, or `None` for a leader.
    pub(crate) job: Option<u64>,
    pub(crate) made: SystemTime,
    pub(crate) name: String,
    pub(crate) schedule: String,
}

impl Announced {
    pub(crate) fn line(&self) -> String {
        let job = self.job.map_or("leader".to_owned(), |it| it.to_string());
        let made = span(UNIX_EPOCH, self.made).as_millis();
        let (name, schedule) = (fitted(&self.name), fitted(&self.schedule));
        format!("1 @announced {job} {made} {name}\t{schedule}")
    }

    pub(super) fn read(line: &str) -> Option<Self> {
        let (job, rest) = line.strip_prefix("1 @announced ")?.split_once(' ')?;
        let (made, texts) = rest.split_once(' ')?;
        let (name, schedule) = texts.split_once('\t')?;
        Some(Self {
            job: job.parse().ok(),
            made: UNIX_EPOCH.checked_add(Duration::from_millis(made.parse().ok()?))?,
            name: fitted(name),
            schedule: fitted(schedule),
        })
    }
}

/// Escapes and cuts a text.
fn fitted(text: &str) -> String {
    let mut text = Escaped(text).to_string();
    text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::{Run, RunList};

    #[test]
    fn any_name_stays_on_one_short_line_that_is_no_run() {
        let forged = "a\tb\n1 5f - - 7 - running \u{1b}[2J".to_owned() + &"ж".repeat(4096);
        let announced = Announced {
            job: Some(u64::MAX),
            made: UNIX_EPOCH,
            name: forged.clone(),
            schedule: forged,
        };
        let line = announced.line();
        assert!(line.len() < 400, "{line}");
        assert_eq!(line.matches(char::is_control).count(), 1, "{line}");
        assert_eq!(Run::read_all(line.as_bytes()), []);

        let read = RunList::read(line.as_bytes()).announced.unwrap();
        assert!(read.name.starts_with(r"a\tb\n1 5f"), "{}", read.name);
        assert_eq!(read.line(), line);
    }
}

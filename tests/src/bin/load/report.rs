//! Writes the report of a run, `report.md`.

use crate::comparison::Comparison;
use crate::environment::Run;
use crate::faults::Fault;
use crate::orders::{Answer, Order};
use crate::settings::{SCARCE_STOCK, Settings};
use crate::timeline::{Interval, Recovery, recovery};
use std::fmt::{self, Display};
use std::fs::{read_to_string, write};
use std::time::Duration;

pub(crate) const REPORT_FILE: &str = "report.md";

/// The maximum number of rows in the "Over time" table.
const MAX_TIMELINE_ROWS: u32 = 30;

const INTERVAL_HEADING: &str = "\
| what | from | to | 200 | 409 | 429 | 500 or 503 | no answer | half within | 95 of 100 |
|---|---|---|---|---|---|---|---|---|---|";

/// A row of the "Answers" table: its label, and a predicate that selects its responses.
type AnswerGroup = (&'static str, fn(Answer) -> bool);

/// The data of a report.
pub(crate) struct Report<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) run: &'a Run,
    pub(crate) comparison: &'a Comparison,
    pub(crate) violations: &'a [String],
    /// The load average of the machine before the run.
    pub(crate) load_average: String,
}

impl Report<'_> {
    /// Writes the report and the summary of k6 to the output directory.
    pub(crate) fn save(&self) {
        let Self { settings, run, .. } = self;
        let summary = run.summary.join("\n") + "\n";
        for (name, text) in [(REPORT_FILE, self.to_string()), ("k6.txt", summary)] {
            let path = settings.output.join(name);
            write(&path, text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        }
    }

    fn write_setup(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            settings,
            run,
            load_average,
            ..
        } = self;
        let cores = std::thread::available_parallelism().map_or(0, usize::from);
        let build = if cfg!(debug_assertions) {
            "debug"
        } else {
            "release"
        };
        writeln!(
            f,
            "There were {} customers (k6 {}) and two processes of the `payments` example ({build} build{}). \
             They used five Redis {} nodes and PostgreSQL {}. Each node had an append-only file, synced once a second. \
             There were {} products with enough stock, and one with {SCARCE_STOCK} pieces that sold out. \
             All customers were there from {} until {}. {}\n",
            settings.vus,
            run.versions.k6,
            if settings.without_locks {
                ", **each with its own locks**"
            } else {
                ""
            },
            run.versions.redis,
            run.versions.database,
            settings.products,
            seconds(settings.ramp()),
            seconds(settings.ramp() + settings.hold),
            if settings.transaction {
                "Each sale was one transaction."
            } else {
                "Only the lock protected the stock."
            },
        )?;
        writeln!(
            f,
            "Everything ran on one machine of {cores} cores, whose load average was {load_average} before.\n"
        )
    }

    fn write_answers(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let orders = &self.run.orders;
        writeln!(
            f,
            "## Answers\n\n| answer | orders | half within | 95 of 100 | 99 of 100 | all |\n|---|---|---|---|---|---|"
        )?;
        let kinds: [AnswerGroup; 8] = [
            ("200, sold", |answer| matches!(answer, Answer::Sold(_))),
            ("409, sold out", |answer| answer == Answer::SoldOut),
            ("429, busy", |answer| answer == Answer::Busy),
            ("503, no lock service", |answer| answer == Answer::Outage),
            ("500, the lock was lost", |answer| answer == Answer::Lost),
            ("none: the service was killed over it", |answer| {
                answer == Answer::Missing
            }),
            ("another, or none that is explained", |answer| {
                matches!(answer, Answer::Refused | Answer::Wrong(_))
            }),
            ("together", |_| true),
        ];
        for (kind, is) in kinds {
            let of_kind: Vec<Order> = orders
                .iter()
                .filter(|order| is(order.answer))
                .cloned()
                .collect();
            let interval = Interval::of(&of_kind, Duration::ZERO, Duration::MAX);
            write!(f, "| {kind} | {} |", interval.total())?;
            for permille in [500, 950, 990, 1000] {
                write!(f, " {} |", format_quantile(&interval, permille))?;
            }
            writeln!(f)?;
        }
        let refused: usize = orders.iter().map(|order| order.refused).sum();
        writeln!(
            f,
            "\n{refused} connections were refused, and the other service asked instead.\n"
        )
    }

    fn write_faults(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Run { orders, faults, .. } = self.run;
        if faults.is_empty() {
            return Ok(());
        }
        writeln!(f, "## Faults\n\n{INTERVAL_HEADING}")?;
        let first = faults
            .iter()
            .map(|fault| fault.from)
            .min()
            .unwrap_or_default();
        let last = faults
            .iter()
            .map(|fault| fault.to)
            .max()
            .unwrap_or_default();
        let (ramp, full_load_end) = (
            self.settings.ramp(),
            self.settings.ramp() + self.settings.hold,
        );
        let intervals = [("nothing yet".to_owned(), ramp, first)]
            .into_iter()
            .chain(
                faults
                    .iter()
                    .map(|fault| (fault.kind.name(), fault.from, fault.to)),
            )
            .chain([("nothing any more".to_owned(), last, full_load_end)]);
        for (what, from, to) in intervals {
            write_interval(f, &what, orders, from, to)?;
        }
        writeln!(f)?;
        self.write_recovery(f, faults)
    }

    /// Writes the "Over time" table. Each row covers a whole number of seconds, and names the faults active in it.
    fn write_timeline(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Run { orders, faults, .. } = self.run;
        let end = orders.last().map_or(Duration::ZERO, Order::end);
        let step = Duration::from_secs((end / MAX_TIMELINE_ROWS).as_secs() + 1);
        writeln!(f, "## Over time\n\n{INTERVAL_HEADING}")?;
        let starts = (0..MAX_TIMELINE_ROWS).map(|row| step * row);
        for from in starts.take_while(|from| *from <= end) {
            let to = from + step;
            let active = faults.iter().filter(|it| it.from < to && from < it.to);
            let names: Vec<_> = active.map(|fault| fault.kind.name()).collect();
            write_interval(f, &names.join(", "), orders, from, to)?;
        }
        writeln!(f)
    }

    fn write_recovery(&self, f: &mut fmt::Formatter<'_>, faults: &[Fault]) -> fmt::Result {
        let Some(Recovery {
            rate_before,
            rate_after,
            duration,
        }) = recovery(self.settings, &self.run.orders, faults)
        else {
            return Ok(());
        };
        match duration {
            Some(duration) => writeln!(
                f,
                "Back to normal {} ms after the last fault. For 5 s from then on, no order failed. \
                 At least a third as many pieces were sold as before. \
                 Sales per second: {rate_before:.0} before the first fault, and {rate_after:.0} after the recovery.\n",
                duration.as_millis()
            ),
            None => writeln!(
                f,
                "**It did not come back to normal.** \
                 Sales per second: {rate_before:.0} before the first fault, and {rate_after:.0} after the last one.\n"
            ),
        }
    }

    fn write_database(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            run, comparison, ..
        } = self;
        let initial: i64 = run.initial.values().sum();
        let (sold, stock) = (comparison.sold, comparison.stock);
        let gone = initial - stock - i64::try_from(sold).unwrap_or(i64::MAX);
        let rest = match gone {
            0 => ".".to_owned(),
            1.. => format!(
                " + {gone} gone without a sale: the process was killed, or the lease lost, between the two writes of a checkout."
            ),
            _ => format!(" - {} sold too often.", -gone),
        };
        writeln!(
            f,
            "## The database\n\n{initial} pieces = {sold} sold + {stock} in stock{rest}"
        )?;
        writeln!(
            f,
            "Duplicate sales: {}. Sales for orders without an answer or with 500: {}. Keys left on the nodes: {}.\n",
            comparison.duplicates,
            comparison.sold_unanswered,
            run.keys_left.len()
        )
    }
}

impl Display for Report<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MAX_PRINTED_VIOLATIONS: usize = 50;
        let kind = if self.settings.chaos {
            "Chaos under load"
        } else {
            "Load"
        };
        writeln!(f, "# {kind}\n")?;
        self.write_setup(f)?;
        self.write_answers(f)?;
        self.write_faults(f)?;
        self.write_timeline(f)?;
        self.write_database(f)?;
        writeln!(f, "## Violations\n")?;
        if self.violations.is_empty() {
            writeln!(f, "None.")?;
        }
        for violation in self.violations.iter().take(MAX_PRINTED_VIOLATIONS) {
            writeln!(f, "- {violation}")?;
        }
        if self.violations.len() > MAX_PRINTED_VIOLATIONS {
            writeln!(
                f,
                "- and {} more",
                self.violations.len() - MAX_PRINTED_VIOLATIONS
            )?;
        }
        Ok(())
    }
}

/// Returns the 1, 5 and 15 minute load averages, or an empty string if `/proc/loadavg` cannot be read.
pub(crate) fn load_average() -> String {
    let averages = read_to_string("/proc/loadavg").unwrap_or_default();
    let three: Vec<_> = averages.split(' ').take(3).collect();
    three.join(", ")
}

/// Writes the table row for one interval, with the columns of [`INTERVAL_HEADING`].
fn write_interval(
    f: &mut fmt::Formatter<'_>,
    what: &str,
    orders: &[Order],
    from: Duration,
    to: Duration,
) -> fmt::Result {
    let answers = Interval::of(orders, from, to);
    let Interval {
        sold,
        sold_out,
        busy,
        outage,
        failed,
        ..
    } = &answers;
    writeln!(
        f,
        "| {what} | {} | {} | {sold} | {sold_out} | {busy} | {outage} | {failed} | {} | {} |",
        seconds(from),
        seconds(to),
        format_quantile(&answers, 500),
        format_quantile(&answers, 950),
    )
}

fn format_quantile(interval: &Interval, permille: usize) -> String {
    interval
        .quantile(permille)
        .map_or_else(|| "–".to_owned(), |took| format!("{} ms", took.as_millis()))
}

fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}

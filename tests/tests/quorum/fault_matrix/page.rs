//! Generates `docs/faults.md` from the table of faults and from the measured times.
//!
//! Every test of the matrix saves its times below the target directory. `FAULTS=overwrite` writes the page anew.
//! Without it, the test only checks that the page agrees with the table.

use crate::quorum::fault_matrix::fault::{
    Fault, MAX_TTL, NODE_TIMEOUT, Outcome, Phase, TOLERANCE, TTL, WAIT,
};
use crate::quorum::fault_matrix::faults::FAULTS;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The longest times of one fault in one phase.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Measured {
    /// The time of the phase, with a minority of the nodes faulty.
    minority: Duration,
    /// The time of the phase, with a majority of the nodes faulty.
    majority: Duration,
    /// From the end of the fault until the manager acquired a lock again.
    pub(crate) again: Duration,
    /// From the end of the fault until no key was left.
    pub(crate) gone: Duration,
    /// From the end of the fault until every node was used again.
    pub(crate) used: Duration,
}

impl Measured {
    pub(crate) fn of(is_minority: bool, took: Duration) -> Self {
        let mut measured = Self::default();
        if is_minority {
            measured.minority = took;
        } else {
            measured.majority = took;
        }
        measured
    }

    /// Keeps the longer of the times.
    pub(crate) fn add(&mut self, other: Self) {
        self.minority = self.minority.max(other.minority);
        self.majority = self.majority.max(other.majority);
        self.again = self.again.max(other.again);
        self.gone = self.gone.max(other.gone);
        self.used = self.used.max(other.used);
    }
}

fn file(name: &str, phase: Phase) -> PathBuf {
    let file = format!("faults/{name}.{}", phase.name());
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(file)
}

pub(crate) fn save(name: &str, phase: Phase, measured: Measured) {
    let file = file(name, phase);
    let directory = file.parent().expect("the file has no directory");
    std::fs::create_dir_all(directory).expect("creating the directory failed");
    let Measured {
        minority,
        majority,
        again,
        gone,
        used,
    } = measured;
    let micros = [minority, majority, again, gone, used].map(|time| time.as_micros().to_string());
    std::fs::write(file, micros.join(" ")).expect("writing the times failed");
}

fn load(name: &str, phase: Phase) -> Measured {
    let file = file(name, phase);
    let text = std::fs::read_to_string(&file).unwrap_or_else(|error| {
        panic!(
            "{}: {error}: run all tests of the matrix first",
            file.display()
        )
    });
    let times: Vec<_> = text
        .split(' ')
        .map(|micros| Duration::from_micros(micros.parse().expect("not a number")))
        .collect();
    let [minority, majority, again, gone, used] = times[..] else {
        panic!("{}: not five times: {text}", file.display());
    };
    Measured {
        minority,
        majority,
        again,
        gone,
        used,
    }
}

/// Starts the part of the page that changes with each run.
const MEASURED: &str = "\n## Measured\n";

/// The page up to [`MEASURED`].
fn expected_part() -> String {
    let [node_timeout, ttl, max_ttl, wait, tolerance] =
        [NODE_TIMEOUT, TTL, MAX_TTL, WAIT, TOLERANCE].map(|time| format!("{time:?}"));
    let mut page = format!(
        "\
# What happens if a server fails

This page is generated from [the tests](../tests/tests/quorum/fault_matrix/faults.rs) by `scripts/faults`. Each failure is tested at each moment, with one, three and five
servers.

A lock needs the votes of more than half of the servers. **If fewer than half of them fail, everything keeps working**. Acquiring a lock takes at most one `node_timeout` longer.

**If half of the servers or more fail**, or the only one, the table shows the result:

- `NoQuorum` and `Busy` are returned after `wait` and one `node_timeout` at most. A split vote [takes longer](guarantees.md#promises). A new process also waits for its [first connections](redis.md#the-first-connection).
- `Unreachable` and `NotOwner` are errors of `lease.release()`. A guarded function logs them, and returns its result.
- `Lost` is returned when the lock expires. The function is stopped before its next step.
- No call hangs, and no password appears in an error or in the log.
- The last column shows the reason in the error. See [Errors and their fixes](errors.md#reasons-of-a-single-server).

When the servers work again, the same process continues without a restart. The column *again* shows when. No lock is left behind.

If a server **deletes** a lock while it runs, the next renewal writes it again. Until then, another caller may get the lock, and two functions may run. See
[the conditions](guarantees.md#conditions-for-one-at-a-time).

The moments:

- *connecting*: the failure existed before the process started
- *acquiring*: the process was connected, and asks for a lock
- *holding*: a function is running under the lock
- *waiting*: another caller holds the lock and then releases it
- *releasing*: the function has finished

The tests use `node_timeout` {node_timeout}, `ttl` {ttl}, `max_ttl` {max_ttl} and `wait` {wait}. Because they run on busy machines, they allow {tolerance} more for each limit.

| fault | connecting | acquiring | holding | waiting | releasing | again | the node in the error |
|---|---|---|---|---|---|---|---|
"
    );
    for (name, fault) in FAULTS {
        let outcomes = Phase::ALL.map(|phase| outcome(fault, phase));
        // Writing to a String cannot fail.
        let _ = writeln!(
            page,
            "| **{}** {} | {} | {} | {} |",
            name.replace('_', " "),
            fault.description,
            outcomes.join(" | "),
            fault.recovery.text(),
            reasons(fault),
        );
    }
    page
}

fn outcome(fault: &Fault, phase: Phase) -> String {
    let (majority, single_node) = (fault.majority.of(phase), fault.single_node.of(phase));
    let mut text = majority.text().to_owned();
    if single_node != majority {
        text = format!("{text}; a single node: {}", single_node.text());
    }
    match fault.redis_6.map(|outcomes| outcomes.of(phase)) {
        Some(redis_6) if redis_6 != majority => format!("{text}; Redis 6.2: {}", redis_6.text()),
        _ => text,
    }
}

fn reasons(fault: &Fault) -> String {
    let reasons = fault.reasons;
    let mut seen = BTreeSet::new();
    let unique: Vec<_> = [reasons.new, reasons.connected, reasons.later]
        .concat()
        .into_iter()
        .filter(|reason| seen.insert(*reason))
        .map(|reason| format!("`{reason}…`"))
        .collect();
    if unique.is_empty() {
        "–".to_owned()
    } else {
        unique.join(", ")
    }
}

/// The page from [`MEASURED`] on, with the given texts as figures.
fn measured_part(
    phase_times: impl Fn(&str, &Fault, Phase) -> String,
    recovery_times: impl Fn(&str) -> String,
) -> String {
    let mut page = format!(
        "{MEASURED}
The longest time of one run, in milliseconds. The first number is for a minority of failed servers, the second one for a majority.

- *again*: until the process got a lock again, counted from the end of the failure
- *gone*: until no lock was left on any server
- *used*: until each server took part in a lock again

| fault | connecting | acquiring | holding | waiting | releasing | again | gone | used |
|---|---|---|---|---|---|---|---|---|
"
    );
    for (name, fault) in FAULTS {
        let times = Phase::ALL.map(|phase| phase_times(name, fault, phase));
        let _ = writeln!(
            page,
            "| {} | {} | {} |",
            name.replace('_', " "),
            times.join(" | "),
            recovery_times(name)
        );
    }
    page
}

fn measured_part_with_figures() -> String {
    let millis = |time: Duration| format!("{:.0}", time.as_secs_f64() * 1e3);
    let phase_times = |name: &str, fault: &Fault, phase| {
        if fault.majority.of(phase) == Outcome::NotStarted {
            return "–".to_owned();
        }
        let measured = load(name, phase);
        format!(
            "{} / {}",
            millis(measured.minority),
            millis(measured.majority)
        )
    };
    let recovery_times = |name: &str| {
        let mut longest = Measured::default();
        for phase in Phase::ALL {
            longest.add(load(name, phase));
        }
        [longest.again, longest.gone, longest.used]
            .map(millis)
            .join(" | ")
    };
    measured_part(phase_times, recovery_times)
}

/// Returns the measured part with only the first column of its table.
fn without_figures(page: &str) -> String {
    let (_, measured) = page.split_once(MEASURED).unwrap_or_default();
    let lines = measured.lines().map(|line| {
        let row = line.strip_prefix("| ");
        row.and_then(|row| row.split(" |").next()).unwrap_or(line)
    });
    lines.collect::<Vec<_>>().join("\n")
}

#[test]
fn the_page_agrees_with_the_table() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/faults.md");
    let expected = expected_part();
    if std::env::var_os("FAULTS").is_some_and(|value| value == "overwrite") {
        let page = expected.clone() + &measured_part_with_figures();
        std::fs::write(&file, page).expect("writing docs/faults.md failed");
    }
    let page = std::fs::read_to_string(&file).unwrap_or_default();
    let stale = "docs/faults.md does not agree with the table of faults: run scripts/faults";
    if let Some((line, _)) = expected
        .lines()
        .zip(page.lines().chain(std::iter::repeat("")))
        .find(|(expected, found)| expected != found)
    {
        panic!("{stale}; the first missing line: {line}");
    }
    assert!(page.starts_with(&expected), "{stale}");
    let names = measured_part(|_, _, _| String::new(), |_| String::new());
    assert_eq!(without_figures(&page), without_figures(&names), "{stale}");
}

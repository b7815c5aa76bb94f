//! The numbers of a run.

use std::path::PathBuf;
use std::time::Duration;

/// Which clients a run has.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) workload: Workload,
    /// Another build of this program, for half of the clients. It may not know `--background`, so it never gets it.
    pub(crate) other: Option<PathBuf>,
    pub(crate) all_in_background: bool,
}

impl Plan {
    /// Whether this client releases in the background. A run without faults measures, so it does not mix both ways.
    pub(crate) fn is_background(&self, client: usize) -> bool {
        self.all_in_background || (self.workload.has_faults() && client % 2 == 1)
    }
}

/// The start of the name of each client that releases in the background.
pub(crate) const BACKGROUND: &str = "background";

/// What the clients do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workload {
    /// They use all [`KEYS`], with fencing tokens.
    Locks,
    /// They share so many permits of one key.
    Permits(u16),
    /// The same without faults. Each body takes [`CALM_BODY`].
    Calm(u16),
}

impl Workload {
    pub(crate) fn permits(self) -> Option<u16> {
        match self {
            Self::Locks => None,
            Self::Permits(permits) | Self::Calm(permits) => Some(permits),
        }
    }

    pub(crate) fn has_faults(self) -> bool {
        !matches!(self, Self::Calm(_))
    }

    /// The flags that select it.
    pub(crate) fn flags(self) -> Vec<String> {
        let permits = self
            .permits()
            .map(|it| ["--permits".to_owned(), it.to_string()]);
        let calm = (!self.has_faults()).then(|| "--no-faults".to_owned());
        permits.into_iter().flatten().chain(calm).collect()
    }
}

pub(crate) const CALM_BODY: Duration = Duration::from_millis(20);

pub(crate) const NODES: usize = 5;

/// How many servers may fail at a time. A restarted server counts as failed until it votes again.
pub(crate) const MAX_FAILING_SERVERS: usize = 2;

pub(crate) const CLIENTS: usize = 8;

/// How many clients may be stopped or replaced at a time.
pub(crate) const MAX_FAILING_CLIENTS: usize = 3;

pub(crate) const KEYS: [&str; 4] = ["one", "two", "three", "four"];

/// How long the vote of a restarted server does not count. No client uses a longer TTL.
pub(crate) const MAX_TTL: Duration = Duration::from_secs(2);

pub(crate) const SHORTEST_TTL: Duration = Duration::from_millis(400);

/// Twice the default, because on a busy machine a healthy server may be slow.
pub(crate) const NODE_TIMEOUT: Duration = Duration::from_millis(100);

/// How many milliseconds each client's wall clock is ahead.
///
/// Fencing tokens grow even if servers lose data, as long as clocks do not differ too much. The limit is `MAX_TTL`
/// minus the duration of an acquire.
pub(crate) const CLOCK_OFFSETS: [i64; CLIENTS] = [0, 400, -400, 300, -300, 200, -200, 50];

//! The settings of a run.

use std::path::PathBuf;
use std::time::Duration;

/// The product that the example creates. Its stock is small, so that it sells out.
pub(crate) const SCARCE: i64 = 9921;
pub(crate) const SCARCE_PIECES: u32 = 10;

/// The stock of each other product. The load cannot sell that much.
pub(crate) const PIECES: u32 = 1_000_000;

/// The TTL of the example's locks. The locks of a killed process last this long.
pub(crate) const TTL: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) vus: u32,
    /// How long all customers are there.
    pub(crate) hold: Duration,
    pub(crate) products: u32,
    pub(crate) chaos: bool,
    /// Each service has its own locks, which the other service does not see.
    pub(crate) without_locks: bool,
    /// The services sell in a transaction. Otherwise, only the lock protects the stock.
    pub(crate) transaction: bool,
    /// The directory for the report.
    pub(crate) output: PathBuf,
}

impl Settings {
    /// How long it takes until all customers have come, and until they have left again.
    pub(crate) fn ramp(&self) -> Duration {
        (self.hold / 8).clamp(Duration::from_secs(1), Duration::from_secs(30))
    }

    pub(crate) fn duration(&self) -> Duration {
        2 * self.ramp() + self.hold
    }
}

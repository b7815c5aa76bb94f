//! The drivers that the features enable.

#[cfg(feature = "diesel-async-010")]
mod diesel;
#[cfg(feature = "sea-orm-2")]
mod sea_orm;
#[cfg(any(feature = "sqlx-08", feature = "sqlx-09"))]
pub(crate) mod sqlx;

/// How long the rollback of a dropped session may take. After that, its connection counts as silent.
const CLEAN_UP: std::time::Duration = std::time::Duration::from_secs(10);

//! The built-in database drivers, each behind a Cargo feature.

#[cfg(feature = "deadpool-postgres-015")]
mod deadpool_postgres;
#[cfg(feature = "diesel-async-010")]
mod diesel;
#[cfg(feature = "sea-orm-2")]
mod sea_orm;
#[cfg(any(feature = "sqlx-08", feature = "sqlx-09"))]
mod sqlx;
#[cfg(any(
    feature = "deadpool-postgres-015",
    feature = "sqlx-08",
    feature = "sqlx-09"
))]
pub(crate) mod unprepared;

/// How long the rollback or test of a dropped PostgreSQL session may take before its connection is considered
/// unresponsive.
const ROLLBACK_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// Converts an error of sqlx that does not come from the server. sqlx 0.9 quotes a character of a password that it
/// rejects, so that message is replaced. It has no type of its own, and only its text identifies it.
#[cfg(any(feature = "sea-orm-2", feature = "sqlx-08", feature = "sqlx-09"))]
fn client_error(message: String) -> super::DatabaseError {
    if message.contains("Failed to saslprep password") {
        let reason = "sqlx cannot use a password that SASLprep (RFC 4013) rejects, such as one with an emoji, a control \
                      character or mixed writing directions, so change the password";
        return super::DatabaseError::new(Some(super::failure::INVALID_PASSWORD_CODE), reason);
    }
    super::DatabaseError::new(None, message)
}

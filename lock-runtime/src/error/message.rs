//! Formats error messages, with or without the lock key. [`redact`](super::redact) must know the words around each key.

use std::fmt;

use super::{AlreadyInstalled, ConfigError, Listed, LockError, ReleaseError};
use crate::key::LockKey;
use crate::util::fmt::{Escaped, HumanDuration, Quoted, Rounded};

impl LockError {
    fn describe(&self, f: &mut fmt::Formatter<'_>, key: Option<&LockKey>) -> fmt::Result {
        let lock = Subject(key);
        match self {
            Self::Busy {
                elapsed,
                retry_after,
                never_expires,
                is_paused,
                is_in_database,
                ..
            } => {
                let cause = if *is_paused {
                    "is busy: paused by an operator"
                } else {
                    "is busy: held by another caller"
                };
                write!(f, "{lock} {cause} (waited {elapsed:.1?}; ")?;
                if *is_in_database {
                    f.write_str("a transaction has the row of one of its keys)")
                } else if *never_expires {
                    f.write_str("its key has no TTL, so another program wrote it; delete it if it is not needed)")
                } else if *is_paused {
                    write!(f, "the pause ends in {})", HumanDuration(*retry_after))
                } else {
                    write!(f, "expires in {} unless renewed)", Rounded(*retry_after))
                }
            }
            Self::AlreadyDone { last_run, .. } => {
                write!(f, "{lock} is not needed: the job {last_run}")
            }
            Self::NotDue { due_in, .. } => {
                let due_in = HumanDuration(*due_in);
                write!(f, "{lock} is not due: the job may run in {due_in}")
            }
            Self::NoQuorum { reason, votes, .. } => {
                write!(f, "{lock:#} is not available: {reason}{}", Listed(votes))
            }
            Self::Lost {
                elapsed,
                reason,
                votes,
                ..
            } => write!(
                f,
                "{lock} was lost after {elapsed:.1?}: {reason}{}",
                Listed(votes)
            ),
            Self::AlreadyHeld { by, .. } => {
                write!(
                    f,
                    "deadlock avoided: this task already holds {lock} in `{by}`"
                )
            }
            Self::InvalidKey { reason, .. } => match key {
                Some(key) => write!(f, "invalid lock key {}: {reason}", TruncatedKey(key)),
                None => write!(f, "invalid lock key: {reason}"),
            },
            Self::InvalidTtl {
                setting, reason, ..
            } => write!(f, "invalid {setting} for {lock}: {reason}"),
            Self::InvalidTick { reason, .. } => write!(f, "invalid tick for {lock}: {reason}"),
            Self::Conflict { .. } => write!(
                f,
                "{lock} was already used for another request; that request may have succeeded, so check it before you use a new key. \
                 A retry also gets this error if the request type has changed, for example by a new field"
            ),
            Self::NodesFull { .. } => write!(
                f,
                "{lock:#} not acquired: the lock nodes have no room for a new result; if they also hold a cache, use a separate Redis with maxmemory-policy noeviction; otherwise raise their maxmemory, or shorten `remember`"
            ),
            Self::InvalidCall { reason, .. } => write!(f, "invalid call for {lock}: {reason}"),
            Self::Unreadable { reason, .. } => {
                write!(f, "{lock} has an unreadable record: {reason}")
            }
            Self::ShuttingDown { has_started, .. } => lock.in_shutdown(f, *has_started),
            Self::Overloaded { reason, .. } => write!(
                f,
                "{lock:#} not acquired: the lock manager is overloaded: {reason}"
            ),
            Self::InDoubt { age, .. } => write!(
                f,
                "{lock} is in doubt: a call has passed its point of no return {} ago, or has ended its transaction early. It has no result, so check its work",
                HumanDuration(*age)
            ),
            Self::DatabaseDown { reason, .. } => {
                write!(f, "the database for {lock} is not available: {reason}")
            }
            Self::RolledBack { reason, .. } => {
                write!(f, "the transaction under {lock} was rolled back: {reason}")
            }
            Self::TransactionRefused { reason, .. } => {
                write!(f, "the transaction under {lock} cannot commit: {reason}")
            }
            Self::CommitUnknown { reason, .. } => write!(
                f,
                "the commit under {lock} has no answer, and may have succeeded: {reason}"
            ),
            Self::NotConfigured { reason } => f.write_str(reason),
        }
    }
}

impl fmt::Display for LockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.describe(f, self.lock())
    }
}

impl std::error::Error for LockError {}

impl ReleaseError {
    fn describe(&self, f: &mut fmt::Formatter<'_>, key: Option<&LockKey>) -> fmt::Result {
        let lock = Subject(key);
        match self {
            Self::Expired { .. } => write!(f, "{lock} had expired before it was released"),
            Self::NotOwner { votes, .. } => {
                let votes = Listed(votes);
                write!(f, "{lock} was already lost when it was released{votes}")
            }
            Self::Unreachable { votes, .. } => {
                let votes = Listed(votes);
                write!(
                    f,
                    "release of {lock} not confirmed by a majority, retrying until it expires{votes}"
                )
            }
        }
    }
}

impl fmt::Display for ReleaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Expired { key } | Self::NotOwner { key, .. } | Self::Unreachable { key, .. }) =
            self;
        self.describe(f, Some(key))
    }
}

impl std::error::Error for ReleaseError {}

/// Implements `Debug` as `Display`, because Rust prints the `Debug` form when `main` returns an error or a result is
/// unwrapped.
macro_rules! debug_is_display {
    ($($error:ty),+) => {$(
        impl fmt::Debug for $error {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    )+};
}

debug_is_display!(LockError, ReleaseError, ConfigError, AlreadyInstalled);

/// Displays an error without its lock key, for logs above `DEBUG` level. A key may identify a customer.
pub(crate) struct Redacted<'a, E>(pub(crate) &'a E);

impl fmt::Display for Redacted<'_, LockError> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.describe(f, None)
    }
}

impl fmt::Display for Redacted<'_, ReleaseError> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.describe(f, None)
    }
}

/// Names the lock in a message, by its key or as "the lock". `{:#}` omits the article, as in "lock not acquired".
struct Subject<'a>(Option<&'a LockKey>);

impl Subject<'_> {
    fn in_shutdown(&self, f: &mut fmt::Formatter<'_>, has_started: bool) -> fmt::Result {
        if has_started {
            write!(
                f,
                "{self} was released early: the job stopped for a shutdown, so this run does not count as done"
            )
        } else {
            write!(
                f,
                "{self:#} not acquired: the lock manager is shutting down"
            )
        }
    }
}

impl fmt::Display for Subject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            // Replace backticks in the key, because `without_keys` treats the next backtick as the key's end.
            Some(key) => write!(f, "lock `{}`", Escaped(&key.as_str().replace('`', "'"))),
            None if f.alternate() => f.write_str("lock"),
            None => f.write_str("the lock"),
        }
    }
}

/// Displays a key in quotes, truncated because an invalid key may be very long.
struct TruncatedKey<'a>(&'a LockKey);

impl fmt::Display for TruncatedKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MAX_CHARS: usize = 64;
        let key = self.0.as_str();
        match key.char_indices().nth(MAX_CHARS) {
            Some((end, _)) => write!(f, "{}…", Quoted(&key[..end])),
            None => Quoted(key).fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_without_its_key_is_readable() {
        let message = Redacted(&LockError::shutting_down(&"k".into())).to_string();
        assert!(message.starts_with("lock not acquired: "), "{message}");
    }
}

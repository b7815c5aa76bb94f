//! The keys of an attribute with a loop.

use super::LockKey;

/// The most lock keys of one attribute, including duplicates. They often come from a client, and are locked before the
/// body can validate them.
pub(crate) const MAX_ATTRIBUTE_KEYS: usize = 1024;

/// Collects the keys of an attribute with a loop.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct KeyList(Vec<LockKey>);

impl KeyList {
    /// Starts a loop in `keys`. The compiler warns of a loop directly over an `Option`, and advises an `if let`, which
    /// cannot be a key.
    pub fn iterate<T>(items: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
        items.into_iter()
    }

    /// Adds a key, even if it is a duplicate.
    pub fn push(&mut self, key: LockKey) {
        self.0.push(key);
    }

    /// Whether the call will be refused, even if one of these keys is its result key.
    #[must_use]
    pub fn is_too_long(&self) -> bool {
        self.0.len() > MAX_ATTRIBUTE_KEYS + 1
    }

    /// Returns the keys in the order of the attribute.
    #[must_use]
    pub fn into_keys(self) -> Vec<LockKey> {
        self.0
    }
}

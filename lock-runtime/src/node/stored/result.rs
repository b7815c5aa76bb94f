//! The stored result of a function with `remember`.
//!
//! A server stores `1 <token> <kind> <request> <payload>`, where `1` is the format version. The token is zero-padded to
//! 20 digits, so that servers can compare it as a string. `<request>` is the hexadecimal SHA-256 hash of the `request`
//! argument, encoded as CBOR with sorted maps, or `-` if there is none.
//!
//! The kind is `v` for a JSON value, `n` for the reason why no value was stored, or `c` for a cleared result.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::record::{TOKEN_LIMIT, parse_digits};

/// The content of a stored result. It stays the same when another caller rewrites the result with a larger fencing
/// token.
#[derive(Clone, PartialEq, Eq)]
pub struct Content {
    pub(crate) kind: Kind,
    /// The hash of the `request` argument, if the call had one.
    pub(crate) request_hash: Option<Box<[u8]>>,
    pub(crate) payload: Box<[u8]>,
}

/// The kind of a stored result. Each discriminant is the letter used in the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    /// The payload is the value as JSON.
    Value = b'v',
    /// The function has succeeded, but its value was not stored. The payload is the reason.
    NoValue = b'n',
    /// An operator has cleared the result, so the function may run again.
    Cleared = b'c',
}

/// A stored result and its remaining TTL on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredResult {
    /// The fencing token of the caller that wrote the result. A result never replaces one with a larger token.
    pub(crate) token: u64,
    pub(crate) content: Arc<Content>,
    pub(crate) left: Duration,
    /// Whether a majority is known to have this result. If so, a node stores it even after accepting a later caller's
    /// larger fencing token.
    pub(crate) is_chosen: bool,
    /// Whether a node that refuses this result keeps the caller's lock instead of releasing it. Otherwise a retry could
    /// acquire the lock and find no result.
    pub(crate) keeps_lock: bool,
}

/// The size limit for a stored result in a node's response. A Redis node with a larger result changes nothing and
/// reports only the size.
#[derive(Debug)]
pub(crate) struct LookupLimit {
    pub(crate) bytes: usize,
    largest_reported: AtomicUsize,
}

impl LookupLimit {
    /// Results up to this many bytes are read without reserving capacity on the connections, because the number of
    /// concurrent attempts is limited too.
    pub(crate) const SMALL_BYTES: usize = 1024;

    pub(crate) fn new(bytes: usize) -> Arc<Self> {
        let largest_reported = AtomicUsize::new(0);
        Arc::new(Self {
            bytes,
            largest_reported,
        })
    }

    pub(crate) fn report(&self, bytes: usize) {
        self.largest_reported.fetch_max(bytes, Ordering::Relaxed);
    }

    /// Returns the size of the largest result that exceeded the limit, if any did.
    pub(crate) fn oversized_bytes(&self) -> Option<usize> {
        Some(self.largest_reported.load(Ordering::Relaxed)).filter(|bytes| *bytes > self.bytes)
    }
}

/// How a node treats a stored result when it is asked for the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ResultLookup {
    /// If the node has a result that was not cleared, it returns the result instead of granting the lock.
    First {
        /// How many bytes the node must have room for to grant the lock for a key without a result. `None` skips the
        /// check.
        room: Option<usize>,
    },
    /// Like `First`, for a call that will store its own result on the nodes. `acquire_or_write_back` replaces it
    /// with `First`, once it knows how much room to ask for.
    BeforeStoring,
    /// The node grants a free lock even if it has a readable result or its memory is full.
    IgnoreResult,
    /// The node grants a free lock despite any result, even an unreadable one, so that an operator can clear it.
    Clear,
}

impl StoredResult {
    pub(crate) fn was_cleared(&self) -> bool {
        self.content.kind == Kind::Cleared
    }

    /// Returns the result with the largest token. Prefers a copy that has the value, because a node that was nearly
    /// full may have stored the same result without it.
    pub(crate) fn latest<'a>(results: impl Iterator<Item = &'a Self>) -> Option<&'a Self> {
        results.max_by_key(|result| {
            (
                result.token,
                result.content.kind == Kind::Value,
                result.left,
            )
        })
    }

    pub(crate) fn text(&self) -> Vec<u8> {
        let Content {
            kind,
            request_hash,
            payload,
        } = &*self.content;
        let head = format!("1 {:020} {}", self.token, char::from(*kind as u8));
        [
            head.as_bytes(),
            request_hash.as_deref().unwrap_or(b"-"),
            payload,
        ]
        .join(&b' ')
    }

    /// Parses the stored format. Must accept the same values as `scripts/shared/result.lua`.
    pub(crate) fn read(text: &[u8], left: Duration) -> Option<Self> {
        let mut words = text.strip_prefix(b"1 ")?.splitn(4, |byte| *byte == b' ');
        let token = words
            .next()
            .filter(|digits| digits.len() == 20)
            .and_then(parse_digits)?;
        let letter = words.next()?;
        let kind = [Kind::Value, Kind::NoValue, Kind::Cleared]
            .into_iter()
            .find(|kind| letter == [*kind as u8])?;
        let request_hash = Some(words.next()?)
            .filter(|hash| *hash != b"-")
            .map(Box::from);
        let content = Arc::new(Content {
            kind,
            request_hash,
            payload: words.next()?.into(),
        });
        (token < TOKEN_LIMIT).then_some(Self {
            token,
            content,
            left,
            is_chosen: false,
            keeps_lock: false,
        })
    }
}

/// Omits the payload, because it may contain customer data.
impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {} bytes", self.kind, self.payload.len())
    }
}

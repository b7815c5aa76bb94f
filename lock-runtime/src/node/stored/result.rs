//! The stored result of a function with `remember`.
//!
//! A server stores `1 <token> <kind> <request> <payload>`. The first word is the version of the format. The token has 20
//! digits, so that servers can compare it as text. The request is a SHA-256 in hexadecimal digits, or `-`.
//!
//! The kind is `v` for a value in JSON, `n` for the reason why no value was stored, or `c` for a cleared result. The request is hashed
//! as CBOR with sorted maps.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::record::{TOKEN_LIMIT, number};

/// What a function has left. It stays the same if another caller writes it again under a larger token.
#[derive(Clone, PartialEq, Eq)]
pub struct Content {
    pub(crate) kind: Kind,
    /// The hash of the request.
    pub(crate) request_hash: Option<Box<[u8]>>,
    pub(crate) payload: Box<[u8]>,
}

/// The number of each kind is its letter in the stored text.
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

/// A result, and how long a node keeps it from now on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeptResult {
    /// The fencing token of the caller that wrote it. A result never replaces one with a larger token.
    pub(crate) token: u64,
    pub(crate) content: Arc<Content>,
    pub(crate) left: Duration,
    /// A majority has it. So a node stores it even if a later caller has proposed a larger token there.
    pub(crate) is_chosen: bool,
    /// A node that refuses it keeps the lock of its owner. Otherwise, a retry could get that lock and find no result.
    pub(crate) keeps_lock: bool,
}

/// The largest result that a node may put into its answer. A node with a larger one changes nothing, and reports its size.
#[derive(Debug)]
pub(crate) struct ResultLimit {
    pub(crate) bytes: usize,
    found: AtomicUsize,
}

impl ResultLimit {
    /// So many bytes need no reservation, because the number of attempts has a limit too.
    pub(crate) const SMALL: usize = 1024;

    pub(crate) fn new(bytes: usize) -> Arc<Self> {
        let found = AtomicUsize::new(0);
        Arc::new(Self { bytes, found })
    }

    pub(crate) fn report(&self, bytes: usize) {
        self.found.fetch_max(bytes, Ordering::Relaxed);
    }

    /// The size of the largest result that did not fit.
    pub(crate) fn exceeded_by(&self) -> Option<usize> {
        Some(self.found.load(Ordering::Relaxed)).filter(|found| *found > self.bytes)
    }
}

/// What a node does about a result before it grants the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ResultLookup {
    /// It answers with the result instead, if it has one.
    First {
        /// It refuses a key without a result unless it has room for so many bytes. `None`: it does not look.
        room: Option<usize>,
    },
    /// It grants the lock even if it has a result, or if its memory is full.
    IgnoreResult,
    /// An operator takes the lock in spite of a result, even an unreadable one.
    Clear,
}

impl KeptResult {
    pub(crate) fn was_cleared(&self) -> bool {
        self.content.kind == Kind::Cleared
    }

    /// The latest of several results. A node that was nearly full may have the same one without its value.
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

    /// It accepts the same texts as `scripts/shared/result.lua`.
    pub(crate) fn read(text: &[u8], left: Duration) -> Option<Self> {
        let mut words = text.strip_prefix(b"1 ")?.splitn(4, |byte| *byte == b' ');
        let token = words
            .next()
            .filter(|digits| digits.len() == 20)
            .and_then(number)?;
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

/// The payload is left out, because it is data of a customer.
impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {} bytes", self.kind, self.payload.len())
    }
}

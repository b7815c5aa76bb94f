//! Requests from clients to nodes, and the queues in which they wait.

use std::fmt;

/// A request from one client to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) kind: Kind,
    /// The attempt that sent it. Each attempt has its own owner token.
    pub(crate) attempt: u8,
    /// Numbers the requests of one attempt, so that the client can ignore late answers.
    pub(crate) round: u8,
    /// The fencing token for the node to store.
    pub(crate) fence: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Acquire,
    Renew,
    RaiseFence,
    Release,
}

impl Request {
    const BITS: u32 = 12;

    fn pack(self) -> u128 {
        let kind = match self.kind {
            Kind::Acquire => 0,
            Kind::Renew => 1,
            Kind::RaiseFence => 2,
            Kind::Release => 3,
        };
        debug_assert!(self.attempt < 4 && self.round < 4 && self.fence < 32);
        // The highest bit is always set, so that no request looks like an empty place.
        1 << 11
            | u128::from(self.fence) << 6
            | u128::from(self.round) << 4
            | u128::from(self.attempt) << 2
            | kind
    }

    fn unpack(bits: u128) -> Self {
        let field =
            |shift: u32, width: u32| ((bits >> shift) & ((1 << width) - 1)).to_le_bytes()[0];
        Self {
            kind: match field(0, 2) {
                0 => Kind::Acquire,
                1 => Kind::Renew,
                2 => Kind::RaiseFence,
                _ => Kind::Release,
            },
            attempt: field(2, 2),
            round: field(4, 2),
            fence: field(6, 5),
        }
    }
}

/// Requests that a node has not executed yet, oldest first. They are packed into one number to keep states small.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Queue(u128);

impl Queue {
    pub(crate) fn push(&mut self, request: Request) {
        let used = self.0.bit_width().div_ceil(Request::BITS) * Request::BITS;
        assert!(
            used + Request::BITS <= u128::BITS,
            "the queue of requests is full"
        );
        self.0 |= request.pack() << used;
    }

    pub(crate) fn pop(&mut self) -> Option<Request> {
        let first = self.iter().next()?;
        self.0 >>= Request::BITS;
        Some(first)
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Request> {
        let mut remaining = self.0;
        std::iter::from_fn(move || {
            let request = (remaining != 0).then(|| Request::unpack(remaining));
            remaining >>= Request::BITS;
            request
        })
    }
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

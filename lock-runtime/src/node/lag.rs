//! Whether a server keeps up with its requests. [Admission control](crate::quorum) uses this to decide which requests
//! may start. It never affects a vote.

/// Identifies the servers that store a key: one shard of a Cluster, or else all of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ShardId(pub(crate) u16);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lag {
    CaughtUp,
    /// The server has yet to respond to a request that has timed out.
    Behind,
    /// The server is unreachable or silent, or its vote does not count.
    Unavailable,
}

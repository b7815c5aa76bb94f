//! The answers of the nodes, as a part of an error.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::util::fmt::Rounded;

/// The answer of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Vote {
    /// It granted the lock.
    Granted,
    /// Another owner has the lock there.
    Busy,
    /// It released the lock.
    Released,
    /// When it was released, another client had the lock there, or none.
    NotOurs,
    /// It did not answer, or with an error. Contains the reason.
    Failed(Arc<str>),
    /// It restarted or was promoted recently. Its vote counts again after this time, because it may have forgotten
    /// locks.
    Abstains(Duration),
}

/// A node and its answer. It never contains a password.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeVote {
    /// The node: `host:port`, the path of a socket, `sentinel:port/group`, or `memory`.
    pub node: Arc<str>,
    /// Its answer.
    pub vote: Vote,
}

impl fmt::Display for NodeVote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", self.node)?;
        f.write_str(match &self.vote {
            Vote::Granted => "granted",
            Vote::Busy => "held by another owner",
            Vote::Released => "released",
            Vote::NotOurs => "not ours",
            Vote::Failed(reason) => reason,
            Vote::Abstains(left) => {
                return write!(
                    f,
                    "restarted or promoted recently, counts again in {}",
                    Rounded(*left)
                );
            }
        })
    }
}

/// The answers of the nodes, as the end of a message.
pub(crate) struct Listed<'a>(pub(crate) &'a [NodeVote]);

impl fmt::Display for Listed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, vote) in self.0.iter().enumerate() {
            let separator = if position == 0 { ": " } else { "; " };
            write!(f, "{separator}{vote}")?;
        }
        Ok(())
    }
}

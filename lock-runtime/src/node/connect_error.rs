//! Why a server cannot be used.

use std::fmt;
use std::sync::Arc;

use super::{Failure, NodeError};

/// An error that prevents connecting to a server or using it as a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConnectError {
    pub(crate) cause: DownCause,
    /// The message for operators. It never contains a password.
    pub(crate) reason: Arc<str>,
}

/// The reason a node cannot be used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DownCause {
    /// Nothing is listening on the port.
    NotListening,
    /// The host name does not resolve.
    UnknownHost,
    /// The server, the network or DNS timed out.
    Silent,
    /// The user name or password is missing or wrong.
    Login,
    /// The Redis user lacks permissions.
    NotPermitted,
    /// The server is loading its data.
    Loading,
    /// The server cannot run Lua scripts.
    NoScripts,
    /// A program other than Redis is listening on the port.
    NotRedis,
    /// The port requires TLS, but the URL does not use it. A proxy with no backend can look the same.
    PortIsTls,
    /// The URL uses TLS, but the port does not.
    PortIsPlain,
    /// The server certificate is untrusted or not valid for the host.
    Certificate,
    /// The client certificate is missing or was rejected.
    ClientCertificate,
    /// The server is a Redis replica. Its vote must not count, because it mirrors its primary.
    IsReplica,
    /// Another node points to the same server, whose vote must not count twice.
    SameServer,
    /// The server is a sentinel, which cannot store locks.
    IsSentinel,
    /// The server belongs to a Redis Cluster, but the URL is for a single server.
    InCluster,
    /// The URL is for a Redis Cluster, but the server is standalone.
    NotInCluster,
    /// The sentinels do not monitor the group.
    UnknownGroup,
    /// The URL is for sentinels, but something else is listening.
    NotSentinel,
    /// The sentinel credentials are wrong or lack permissions.
    SentinelLogin,
    /// Too few sentinels respond, or they disagree about the primary.
    Sentinels,
    /// Any other reason. See the message.
    #[default]
    Other,
    /// The credentials callback or password file has not supplied a password yet.
    NoCredentials,
    /// The server has reached `maxclients`.
    TooManyClients,
    /// A proxy closes the connection when it receives an unknown command, as twemproxy does.
    UnsupportedProxy,
    /// The server evicts keys or does not report its restarts, and that risk is not
    /// [accepted](crate::LockManagerBuilder::accept).
    Unsafe,
}

impl ConnectError {
    pub(crate) fn is_refusal(&self) -> bool {
        self.cause == DownCause::Unsafe
    }
}

impl DownCause {
    pub(crate) fn because(self, reason: impl Into<Arc<str>>) -> ConnectError {
        ConnectError {
            cause: self,
            reason: reason.into(),
        }
    }

    /// Whether the node points to a Redis server of the wrong kind, such as a replica or an unsafe one, or to another
    /// node's server.
    pub(crate) fn is_wrong_server(self) -> bool {
        use DownCause::{InCluster, IsReplica, IsSentinel, NotInCluster, SameServer, Unsafe};
        matches!(
            self,
            IsReplica | SameServer | IsSentinel | InCluster | NotInCluster | Unsafe
        )
    }
}

impl<T: Into<Arc<str>>> From<T> for ConnectError {
    fn from(reason: T) -> Self {
        DownCause::Other.because(reason)
    }
}

impl From<ConnectError> for NodeError {
    fn from(error: ConnectError) -> Self {
        if error.cause.is_wrong_server() {
            NodeError::unusable(error.reason)
        } else {
            Self::unreachable(error.reason)
        }
    }
}

impl From<NodeError> for ConnectError {
    fn from(error: NodeError) -> Self {
        let cause = match error {
            NodeError::Failed(Failure::Silent, _) => DownCause::Silent,
            _ => DownCause::Other,
        };
        cause.because(error.into_text())
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

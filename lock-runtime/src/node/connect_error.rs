//! Why a server cannot be used.

use std::fmt;
use std::sync::Arc;

use super::{Failure, NodeError};

/// The server cannot be reached or used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConnectError {
    pub(crate) cause: DownCause,
    /// The text for operators. It never contains a password.
    pub(crate) reason: Arc<str>,
}

/// Why a node cannot be used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum DownCause {
    /// No program listens on its port.
    NotListening,
    /// Its host name is unknown.
    UnknownHost,
    /// It does not answer in time, or the network or the DNS does not.
    Silent,
    /// The user or the password is missing or wrong.
    Login,
    /// The user lacks permissions.
    NotPermitted,
    /// The server is loading its data.
    Loading,
    /// The server cannot run Lua scripts.
    NoScripts,
    /// Another program answers on its port.
    NotRedis,
    /// Its port requires TLS, but the URL does not use it. A proxy without a server behind it can look the same.
    PortIsTls,
    /// The URL uses TLS, but its port does not.
    PortIsPlain,
    /// The certificate of the server is not trusted, or not valid for its host.
    Certificate,
    /// The server requires another client certificate, or one at all.
    ClientCertificate,
    /// It is a replica. Its vote must not count, because it copies its primary.
    IsReplica,
    /// It is the same server as another node. Its vote must not count twice.
    SameServer,
    /// It is a Sentinel, not a server for locks.
    IsSentinel,
    /// It belongs to a Redis Cluster, but its URL is that of a single server.
    InCluster,
    /// The URL is for a Redis Cluster, but it is a single server.
    NotInCluster,
    /// Its sentinels do not know the group.
    UnknownGroup,
    /// The URL is for sentinels, but another program answers.
    NotSentinel,
    /// The login for its sentinels is wrong, or lacks permissions.
    SentinelLogin,
    /// Too few of its sentinels answer, or they name different primaries.
    Sentinels,
    /// Another reason. See the message.
    #[default]
    Other,
    /// The provider of credentials, or the password file, has not returned a password yet.
    NoCredentials,
    /// The server has reached `maxclients`.
    TooManyClients,
    /// A proxy closes the connection at a command that it does not know, as twemproxy does.
    UnsupportedProxy,
}

impl DownCause {
    pub(crate) fn because(self, reason: impl Into<Arc<str>>) -> ConnectError {
        ConnectError {
            cause: self,
            reason: reason.into(),
        }
    }

    /// The server answers, but its vote must not count.
    pub(crate) fn is_wrong_server(self) -> bool {
        use DownCause::{InCluster, IsReplica, IsSentinel, NotInCluster, SameServer};
        matches!(
            self,
            IsReplica | SameServer | IsSentinel | InCluster | NotInCluster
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
            error.reason.into()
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

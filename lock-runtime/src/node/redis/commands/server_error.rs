//! Classifies the error responses of a server.

use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServerError {
    pub(crate) kind: ServerErrorKind,
    /// The message for operators. Code should match on `kind`, because a message that contains the password is
    /// redacted.
    pub(crate) text: Arc<str>,
}

/// The category of a server's error response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ServerErrorKind {
    /// The slot belongs to the server at this `host:port`.
    Moved(Arc<str>),
    /// The slot is migrating to the server at this `host:port`, and the responding server does not have the key.
    Ask(Arc<str>),
    /// The slot is migrating, and the server has only some of the request's keys.
    TryAgain,
    /// The request's keys map to different servers behind a proxy.
    CrossSlot,
    /// The connection is not authenticated, or its credentials have expired.
    LoggedOut,
    ClusterDown,
    /// The script is not in the server's cache.
    NoScript,
    /// The server is a replica.
    ReadOnly,
    UnknownCommand,
    /// A sentinel does not know the group.
    UnknownGroup,
    CommandNotPermitted,
    KeyNotPermitted,
    /// The user's ACL excludes the selected database, which Valkey 9.1 supports.
    DatabaseNotPermitted,
    Other,
}

impl ServerErrorKind {
    /// Classifies a server's error message, which must not have been redacted yet.
    pub(crate) fn read(error: &str) -> Self {
        let (code, detail) = error.split_once(' ').unwrap_or((error, ""));
        let target = || detail.split_whitespace().nth(1).map(Arc::from);
        match code {
            "MOVED" => target().map_or(Self::Other, Self::Moved),
            "ASK" => target().map_or(Self::Other, Self::Ask),
            "TRYAGAIN" => Self::TryAgain,
            "CLUSTERDOWN" => Self::ClusterDown,
            "CROSSSLOT" => Self::CrossSlot,
            "NOAUTH" | "WRONGPASS" => Self::LoggedOut,
            "NOSCRIPT" => Self::NoScript,
            "READONLY" => Self::ReadOnly,
            "NOPERM" if detail.contains(" to access database") => Self::DatabaseNotPermitted,
            "NOPERM" if detail.contains(" to access ") => Self::KeyNotPermitted,
            "NOPERM" => Self::CommandNotPermitted,
            // Before Redis 7.0, an error inside a script is wrapped in a generic `ERR` message.
            "ERR" if detail.contains("-READONLY ") => Self::ReadOnly,
            "ERR" if detail.starts_with("unknown command") => Self::UnknownCommand,
            "ERR" if detail.starts_with("unknown subcommand") => Self::UnknownCommand,
            "ERR" if detail.starts_with("unsupported command") => Self::UnknownCommand,
            "ERR" if detail.starts_with("No such master") => Self::UnknownGroup,
            _ => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ServerErrorKind as Kind;

    #[test]
    fn errors_of_servers_are_recognized() {
        for (error, kind) in [
            ("MOVED 1 redis-1:6379", Kind::Moved("redis-1:6379".into())),
            (
                "READONLY You can't write against a read only replica.",
                Kind::ReadOnly,
            ),
            (
                "ERR Error running script (call to f_8ebd): @user_script: 8: -READONLY You can't write",
                Kind::ReadOnly,
            ),
            (
                "NOPERM User access has no permissions to run the 'set' command",
                Kind::CommandNotPermitted,
            ),
            (
                "NOPERM No permissions to access a key",
                Kind::KeyNotPermitted,
            ),
            (
                "NOPERM No permissions to access database",
                Kind::DatabaseNotPermitted,
            ),
            ("ERR No such master with that name", Kind::UnknownGroup),
            ("ERR READONLY", Kind::Other),
            ("NOREPLICAS Not enough good replicas to write.", Kind::Other),
        ] {
            assert_eq!(Kind::read(error), kind, "{error}");
        }
    }
}

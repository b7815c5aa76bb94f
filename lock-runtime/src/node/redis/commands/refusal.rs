//! An error that a server has sent.

use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) kind: RefusalKind,
    /// Only for operators. Decide by `kind`, because a text that contains the password is hidden.
    pub(crate) text: Arc<str>,
}

/// What the error of a server means.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RefusalKind {
    /// The slot belongs to the server at this `host:port`.
    Moved(Arc<str>),
    /// The slot is moving to the server at this `host:port`, and the key is not here.
    Ask(Arc<str>),
    /// Some of the keys of the request have moved to another server, and some have not.
    TryAgain,
    /// A proxy has the keys of the request on different servers.
    CrossSlot,
    /// The connection has no login, or its login has expired.
    LoggedOut,
    ClusterDown,
    /// The server does not know the hash of the script.
    NoScript,
    /// The server is a replica.
    ReadOnly,
    UnknownCommand,
    /// A sentinel does not know the group.
    UnknownGroup,
    CommandNotPermitted,
    KeyNotPermitted,
    Other,
}

impl RefusalKind {
    /// `error`: the text of the server, before anything in it is hidden.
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
            "NOPERM" if detail.contains(" to access ") => Self::KeyNotPermitted,
            "NOPERM" => Self::CommandNotPermitted,
            // Before Redis 7.0, the error of a script is part of another text.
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
    use super::RefusalKind as Kind;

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
            ("ERR No such master with that name", Kind::UnknownGroup),
            ("ERR READONLY", Kind::Other),
            ("NOREPLICAS Not enough good replicas to write.", Kind::Other),
        ] {
            assert_eq!(Kind::read(error), kind, "{error}");
        }
    }
}

//! The errors from building or installing a manager.

/// How many nodes a manager can have.
pub(crate) const MAX_NODES: usize = 63;

/// The reason a manager could not be built. It never contains a password.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// No nodes are configured.
    #[error(
        "no lock nodes are configured: add them with `.node(\"redis://…\")`, or list them in LOCK_NODES, separated by commas"
    )]
    NoNodes,

    /// More than 63 nodes are configured.
    #[error("{0} lock nodes are configured, but at most {max} are possible; use 3 or 5", max = MAX_NODES)]
    TooManyNodes(usize),

    /// A node is invalid, or requires a feature that is not enabled.
    #[error("{}node {position} (`{node}`): {reason}", env_prefix(*.is_from_env))]
    #[non_exhaustive]
    Node {
        /// The node's position in the list, starting at 1.
        position: usize,
        /// The node's URL, without credentials.
        node: String,
        /// Whether the node came from `LOCK_NODES`.
        is_from_env: bool,
        /// Why it is invalid.
        reason: String,
    },

    /// A server is listed twice. Its vote would count twice, so two clients could both reach a quorum.
    #[error(
        "{}node {position} (`{node}`) is listed twice, and its vote would count twice; remove one",
        env_prefix(*.is_from_env)
    )]
    #[non_exhaustive]
    DuplicateNode {
        /// The position of the second entry, starting at 1.
        position: usize,
        /// The server.
        node: String,
        /// Whether the second entry came from `LOCK_NODES`.
        is_from_env: bool,
    },

    /// Two jobs in this program have the same key, or two functions with `remember` or `once_per` have the same result
    /// key, apart from the names of its placeholders.
    ///
    /// The check misses a copy that keeps its `name` or is in another program, and without `once_per`, a key that
    /// contains a constant. Logs, metrics and alerts cannot tell two functions with one `name` apart, so if two jobs
    /// have the same template but never the same key, build one key in a function instead. Managers for tests panic
    /// with this error.
    #[error(
        "{} and {} share the key `{outline}`, so one would take the other's work for its own, and not run. \
         If both handle the same requests, as behind a feature flag, give them the same `name`, because a new key would pay twice. \
         If the new function does different work, give it its own key. If both are already deployed, see docs/reference/errors.md",
        functions[0], functions[1]
    )]
    #[non_exhaustive]
    SharedTemplate {
        /// The name and location of each function.
        functions: [String; 2],
        /// The template, with `*` for each placeholder.
        outline: &'static str,
    },

    /// A setting is out of range.
    #[error("{0}")]
    OutOfRange(String),

    /// An environment variable is invalid, or the prefix is missing.
    ///
    /// Env files and templates can leave stray text in a value. A prefix is rejected rather than cleaned up, because
    /// changing it would change every key.
    ///
    /// | The value has | `LOCK_PREFIX` | Other variables |
    /// |---|---|---|
    /// | No characters | rejected, unless `no-prefix` is [accepted](crate::LockManagerBuilder::accept) | treated as unset |
    /// | Surrounding quotes, spaces, a line ending or a byte order mark | rejected | trimmed |
    /// | A comment: `shop: # all`, `shop:#all` | rejected | rejected |
    /// | A placeholder: `${APP}`, `$APP`, `$(APP)`, `%APP%`, `{{ app }}`, `<app>` | rejected | rejected |
    /// | A backslash, an invisible character, or part of another assignment | rejected | rejected |
    /// | Only `:`, `null` or `undefined`, left by a missing template value | rejected | rejected |
    ///
    /// Any Unicode quotation mark counts as a quote, as in `«shop:»`. A prefix may contain a lone one, as in `bob's:`,
    /// and letters from any script.
    ///
    /// For the last four rows, `LOCK_HOLDER` only logs a warning, unless it contains a control character. Such text is
    /// also allowed in a URL's password and paths, where `${…}`, `$(…)` and `{{…}}` log a warning.
    #[error("invalid {name}: {reason}")]
    #[non_exhaustive]
    Variable {
        /// The variable's name, or that of the builder's method if the manager reads no variables.
        name: &'static str,
        /// Why it is invalid.
        reason: String,
    },

    /// The operating system could not start the manager's thread.
    #[error("cannot start the thread of the lock manager: {0}")]
    Thread(String),
}

fn env_prefix(is_from_env: bool) -> &'static str {
    if is_from_env {
        "invalid LOCK_NODES: "
    } else {
        ""
    }
}

/// The error returned when [`install`](crate::install) is called twice, or after a guarded function has created a
/// manager from `LOCK_NODES`.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a lock manager is already installed: call install() once, before the first guarded call; \
     in tests, give each test its own manager with `LockManager::in_memory_all_due().scope(…)` instead, \
     and if they start a server, see docs/guide/testing.md#test-a-real-server"
)]
pub struct AlreadyInstalled;

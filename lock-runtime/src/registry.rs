//! Lists the program's jobs and its functions with `remember`, by the key under which they record their work.

use std::any::type_name;
use std::collections::HashMap;

use crate::error::ConfigError;

/// A function that the attribute has registered.
#[derive(Debug)]
#[non_exhaustive]
pub struct Registered {
    /// The name in logs and metrics.
    pub(crate) name: &'static str,
    /// The result key, with `*` for each placeholder.
    pub(crate) outline: &'static str,
    /// The file and line.
    location: &'static str,
    module: &'static str,
    binary: Option<&'static str>,
    /// Returns the name of a type that is declared in the function.
    inner_type: fn() -> &'static str,
    /// Whether the name comes from the `name` argument.
    is_named: bool,
    /// Whether the function has the `manager` argument.
    pub(crate) has_manager: bool,
    /// The functions with which it must not share its outline, if any.
    peers: Option<Peers>,
    /// Whether it records its work in a database, and not only on the nodes.
    pub(crate) uses_table: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Peers {
    Jobs,
    Results,
}

inventory::collect!(Registered);

impl Registered {
    /// Describes a function that declares the type `Inner`. `binary` is `None` in a library.
    #[must_use]
    pub const fn new<Inner>(
        name: &'static str,
        outline: &'static str,
        module: &'static str,
        binary: Option<&'static str>,
        location: &'static str,
    ) -> Self {
        Self {
            name,
            outline,
            location,
            module,
            binary,
            inner_type: type_name::<Inner>,
            is_named: false,
            has_manager: false,
            peers: Some(Peers::Results),
            uses_table: false,
        }
    }

    /// Records that the function has `manager`.
    #[must_use]
    pub const fn with_manager(mut self) -> Self {
        self.has_manager = true;
        self
    }

    /// Records that the function writes its record to the table.
    #[must_use]
    pub const fn in_table(mut self) -> Self {
        self.uses_table = true;
        self
    }

    /// Records that the function has `name`.
    #[must_use]
    pub const fn named(mut self) -> Self {
        self.is_named = true;
        self
    }

    /// Records that the function is a job.
    #[must_use]
    pub const fn of_job(mut self) -> Self {
        self.peers = Some(Peers::Jobs);
        self
    }

    /// Records that the key contains a constant, so that an equal outline proves no copy.
    #[must_use]
    pub const fn with_constant(mut self) -> Self {
        self.peers = None;
        self
    }

    /// Returns the crate and its kind, because `main.rs` has the crate name of its package's library.
    pub(crate) fn unit(&self) -> String {
        let krate = self.module.split("::").next().unwrap_or_default();
        [krate, self.binary.map_or("+lib", |_| "+bin")].concat()
    }

    /// Returns the `name` argument, or else the function's path, which includes the type of a method. Another compiler may
    /// spell a path differently, which can hide an edit but never causes a refusal.
    pub(crate) fn id(&self) -> String {
        let inner = (self.inner_type)();
        let path = inner.rsplit_once("::").map_or(inner, |(path, _)| path);
        let path = path.trim_end_matches("::{{closure}}");
        // In a row, ` = ` ends the id.
        if self.is_named { self.name } else { path }.replace(" = ", "=")
    }

    fn does_same_work_as(&self, other: &Self) -> bool {
        self.is_named && other.is_named && self.name == other.name
            || self.source() == other.source()
    }

    /// Returns the name without its crate, and the location without its folders. A single function is registered twice
    /// if its file is a module of both a library and a binary or test.
    fn source(&self) -> (&str, Option<&str>) {
        let path = self
            .name
            .split_once("::")
            .map_or(self.name, |(_, path)| path);
        (path, self.location.rsplit(['/', '\\']).next())
    }
}

/// Lists the functions that write their records to a database.
pub(crate) fn functions() -> impl Iterator<Item = &'static Registered> {
    inventory::iter::<Registered>().filter(|function| function.uses_table)
}

/// Fails if two jobs, or two functions with `remember`, share an outline, unless both have the same `name` argument.
pub(crate) fn check_copies() -> Result<(), ConfigError> {
    let mut seen = HashMap::new();
    for function in inventory::iter::<Registered>() {
        if let Some(peers) = function.peers
            && let Some(other) = seen.insert((peers, function.outline), function)
            && !function.does_same_work_as(other)
        {
            let describe = |it: &Registered| format!("`{}` ({})", it.name, it.location);
            let mut functions = [other, function].map(describe);
            functions.sort();
            return Err(ConfigError::SharedTemplate {
                functions,
                outline: function.outline,
            });
        }
    }
    Ok(())
}

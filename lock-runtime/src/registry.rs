//! Lists the program's functions that write idempotency records in a transaction.

use std::collections::{BTreeSet, HashMap};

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
    /// Whether the name comes from the `name` argument.
    is_named: bool,
    is_once_per: bool,
}

inventory::collect!(Registered);

impl Registered {
    /// Describes a function without `name` or `once_per`.
    #[must_use]
    pub const fn new(name: &'static str, outline: &'static str, location: &'static str) -> Self {
        Self {
            name,
            outline,
            location,
            is_named: false,
            is_once_per: false,
        }
    }

    /// Records that the function has `name`.
    #[must_use]
    pub const fn named(mut self) -> Self {
        self.is_named = true;
        self
    }

    /// Records that the function has `once_per`.
    #[must_use]
    pub const fn once_per(mut self) -> Self {
        self.is_once_per = true;
        self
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

/// Returns the outline of each function in this program.
pub(crate) fn outlines() -> impl Iterator<Item = &'static str> {
    inventory::iter::<Registered>().map(|function| function.outline)
}

/// Returns the outlines of the functions with this name. Methods in one module can share it.
pub(crate) fn outlines_of(name: &str) -> BTreeSet<&'static str> {
    let functions = inventory::iter::<Registered>().filter(|function| function.name == name);
    functions.map(|function| function.outline).collect()
}

/// Fails if two functions share the outline of a `once_per` template, unless both have the same `name` argument.
pub(crate) fn check_copies() -> Result<(), ConfigError> {
    let mut seen = HashMap::new();
    for function in inventory::iter::<Registered>().filter(|function| function.is_once_per) {
        if let Some(other) = seen.insert(function.outline, function)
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

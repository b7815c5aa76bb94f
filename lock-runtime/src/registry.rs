//! Lists the program's functions that write idempotency records to a database.

use std::any::type_name;
use std::collections::HashMap;

use crate::error::ConfigError;
use crate::options::Storage;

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
    /// Returns the name of a type that is declared in the function.
    inner_type: fn() -> &'static str,
    /// Whether the name comes from the `name` argument.
    pub(crate) is_named: bool,
    /// Whether the function has the `manager` argument.
    pub(crate) has_manager: bool,
    pub(crate) storage: Storage,
    is_once_per: bool,
}

inventory::collect!(Registered);

impl Registered {
    /// Describes a function that declares the type `Inner`.
    #[must_use]
    pub const fn new<Inner>(
        name: &'static str,
        outline: &'static str,
        module: &'static str,
        location: &'static str,
    ) -> Self {
        Self {
            name,
            outline,
            location,
            module,
            inner_type: type_name::<Inner>,
            is_named: false,
            has_manager: false,
            storage: Storage::Table,
            is_once_per: false,
        }
    }

    /// Records that the function has `manager`.
    #[must_use]
    pub const fn with_manager(mut self) -> Self {
        self.has_manager = true;
        self
    }

    /// Records that the function has `transaction`.
    #[must_use]
    pub const fn with_transaction(mut self) -> Self {
        self.storage = Storage::Transaction;
        self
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

    pub(crate) fn krate(&self) -> &'static str {
        self.module
            .split_once("::")
            .map_or(self.module, |(krate, _)| krate)
    }

    /// Returns the function's path. Unlike the default name, it includes the type of a method. Another compiler may spell
    /// it differently, which can hide an edit but never causes a refusal.
    pub(crate) fn path(&self) -> &'static str {
        let inner = (self.inner_type)();
        let path = inner.rsplit_once("::").map_or(inner, |(path, _)| path);
        path.trim_end_matches("::{{closure}}")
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

pub(crate) fn functions() -> impl Iterator<Item = &'static Registered> {
    inventory::iter::<Registered>()
}

/// Fails if two functions share the outline of a `once_per` template, unless both have the same `name` argument.
pub(crate) fn check_copies() -> Result<(), ConfigError> {
    let mut seen = HashMap::new();
    for function in functions().filter(|function| function.is_once_per) {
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

//! Lets generated code choose by a function's types, of which the macro sees only the names.

pub(crate) mod error_sources;
#[cfg(feature = "macros")]
pub(crate) mod extractor;
pub(crate) mod failure;
pub(crate) mod fallback;
pub(crate) mod rejected;
pub(crate) mod success;

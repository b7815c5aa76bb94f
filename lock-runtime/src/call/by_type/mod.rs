//! Lets generated code choose by a function's types, of which the macro sees only the names.

pub(super) mod error_sources;
#[cfg(feature = "macros")]
pub(crate) mod extractor;
pub(super) mod failure;
pub(crate) mod fallback;
pub(crate) mod rejected;
pub(crate) mod success;

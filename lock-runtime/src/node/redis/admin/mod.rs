//! What the tools for operators read from a server.

pub(super) mod diagnostics;
pub(crate) mod facts;
pub(super) mod inspect;
pub(super) mod scan;

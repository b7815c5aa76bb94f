//! What a successful function leaves on the nodes. Records and results agree by different rules.

pub(super) mod record;
pub(super) mod reserved_memory;
pub(super) mod result;

//! Long chains of callers compile with the default `recursion_limit`. `generate/chains.rs` writes them.

use lock_runtime::{LockError, distributed_lock};

include!(concat!(env!("OUT_DIR"), "/chains.rs"));

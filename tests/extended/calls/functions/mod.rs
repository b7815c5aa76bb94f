//! `#[distributed_lock]` on many kinds of functions, and together with other macros.

mod drop_order;
mod hygiene;
mod invalid_durations;
mod lints;
mod other_macros;
mod shapes;
mod without_lock;

use lock_runtime::{LockError, assert_held};

type Outcome<T> = Result<T, LockError>;

/// Checks that the calling function holds the lock of this key.
#[track_caller]
fn assert_holds(key: &str) {
    assert_held();
    assert_eq!(lock_runtime::__private::running_lease().key(), key);
}

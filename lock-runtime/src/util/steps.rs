//! Counts small steps of work on this thread, so that a test can check how they grow without timing them.

use std::cell::Cell;

thread_local! {
    static STEPS: Cell<u64> = const { Cell::new(0) };
}

pub(crate) fn count() {
    STEPS.set(STEPS.get() + 1);
}

pub(crate) fn total() -> u64 {
    STEPS.get()
}

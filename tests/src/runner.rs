//! What a test needs from the program that runs it.

/// Fails unless this test has a process to itself, which it needs to install or inspect anything global, such as a lock
/// manager or a logger.
#[track_caller]
pub fn require_own_process() {
    assert!(
        std::env::var_os("NEXTEST").is_some(),
        "this test needs a process of its own, so run it with `scripts/test NAME`"
    );
}

//! This file has only one test, because a process can install only one manager.

use lock_runtime::{LockError, LockManager, installed};

#[tokio::test]
async fn without_an_installed_manager_calls_return_an_error() {
    lock_tests::require_own_process();
    assert!(
        std::env::var_os("LOCK_NODES").is_none(),
        "run this test without LOCK_NODES"
    );

    let error = installed().expect_err("nothing is installed");
    assert!(matches!(error, LockError::NotConfigured { .. }), "{error}");
    assert!(!error.is_outage() && !error.is_busy());
    assert!(error.to_string().contains("LOCK_NODES"), "{error}");

    lock_runtime::install(LockManager::in_memory()).expect("the first manager");
    assert!(installed().is_ok());
    lock_runtime::install(LockManager::in_memory()).expect_err("a second manager");
}

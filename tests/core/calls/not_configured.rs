//! Each test needs its own process, because a process can install only one manager.

use std::assert_matches;

use lock_runtime::{LockError, LockManager, installed};

#[tokio::test]
async fn without_an_installed_manager_calls_return_an_error() {
    lock_tests::require_own_process();
    assert!(
        std::env::var_os("LOCK_NODES").is_none(),
        "run this test without LOCK_NODES"
    );

    let error = installed().expect_err("nothing is installed");
    assert_matches!(error, LockError::NotConfigured { .. });
    assert!(!error.is_outage() && !error.is_busy());
    assert!(error.to_string().contains("LOCK_NODES"), "{error}");

    lock_runtime::install(LockManager::in_memory()).expect("the first manager");
    assert!(installed().is_ok());
    lock_runtime::install(LockManager::in_memory()).expect_err("a second manager");
}

/// It starts itself again, with an invalid variable.
#[test]
fn an_invalid_environment_is_named() {
    const INVALID: &str = "ftp://nowhere";
    if std::env::var("LOCK_NODES").as_deref() == Ok(INVALID) {
        return println!("{}", installed().unwrap_err());
    }

    let mut again = std::process::Command::new(std::env::current_exe().unwrap());
    again.args(["--nocapture", "an_invalid_environment_is_named"]);
    let output = again.env("LOCK_NODES", INVALID).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains("variables are invalid"), "{output:?}");
}

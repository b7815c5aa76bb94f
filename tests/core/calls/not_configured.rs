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

/// It starts itself again for each `LOCK_NODES`.
#[tokio::test]
async fn a_task_that_escapes_the_scope_of_a_test_reaches_no_server() {
    const SCOPE: &str = "LOCK_TEST_SCOPE";
    if let Ok(scope) = std::env::var(SCOPE) {
        let locks = match &*scope {
            "for tests" => LockManager::in_memory(),
            _ => LockManager::from_env().unwrap(),
        };
        let escaped = locks.scope(async { tokio::spawn(async { installed() }).await });
        return match escaped.await.unwrap() {
            Ok(_) => println!("has a manager"),
            Err(error) => println!("{error}"),
        };
    }

    let server = lock_tests::RedisServer::start();
    for (scope, nodes, expected) in [
        ("for tests", &*server.url(), "pass the scope on"),
        ("for tests", "memory()", "has a manager"),
        ("for tests", "none", "has a manager"),
        ("from the environment", &server.url(), "has a manager"),
    ] {
        let mut again = std::process::Command::new(std::env::current_exe().unwrap());
        again.args(["--nocapture", "a_task_that_escapes_the_scope"]);
        again.envs([
            (SCOPE, scope),
            ("LOCK_NODES", nodes),
            ("LOCK_PREFIX", "shop:"),
        ]);
        let output = again.output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains(expected), "{scope}, {nodes}: {output:?}");
        assert!(!text.contains("install(…)"), "{text}");
    }
}

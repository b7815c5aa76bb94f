//! `shutdown` warns if guarded functions run on a manager that was created implicitly. Each test needs its own process.

use lock_runtime::{LockManager, install, installed};
use lock_tests::logs;
use std::time::Duration;

async fn shutdown_warns(locks: &LockManager) -> bool {
    logs::capture();
    locks.shutdown(Duration::ZERO).await;
    logs::captured().contains("shutdown did not wait")
}

#[expect(unsafe_code, reason = "the process has no other thread yet")]
fn implicit_manager() -> LockManager {
    lock_tests::require_own_process();
    unsafe { std::env::set_var("LOCK_NODES", "memory()") };
    installed().unwrap()
}

#[tokio::test]
async fn only_a_running_function_of_the_implicit_manager_causes_the_warning() {
    let implicit = implicit_manager();
    assert!(!shutdown_warns(&LockManager::in_memory()).await);
    let _running = implicit.lock("order:1").acquire().await.unwrap();
    assert!(shutdown_warns(&LockManager::in_memory()).await);
}

#[tokio::test]
async fn the_implicit_manager_itself_shuts_down_without_the_warning() {
    let implicit = implicit_manager();
    let _running = implicit.lock("order:1").acquire().await.unwrap();
    assert!(!shutdown_warns(&implicit).await);
}

#[tokio::test]
async fn a_second_manager_next_to_an_installed_one_shuts_down_without_the_warning() {
    lock_tests::require_own_process();
    let locks = LockManager::in_memory();
    install(locks.clone()).unwrap();
    let _running = locks.lock("order:1").acquire().await.unwrap();
    assert!(!shutdown_warns(&LockManager::in_memory()).await);
}

//! `shutdown` covers a manager that was created implicitly, or warns of it. Each test needs its own process.

use lock_runtime::{LockError, LockManager, distributed_lock, install, installed};
use lock_tests::logs;
use std::assert_matches;
use std::cell::Cell;
use std::time::Duration;

async fn shutdown_warns(locks: &LockManager) -> bool {
    logs::capture();
    locks.shutdown(Duration::ZERO).await;
    logs::captured().contains("shutdown did not wait")
}

#[expect(unsafe_code, reason = "the process has no other thread yet")]
fn set_variables() {
    lock_tests::require_own_process();
    unsafe { std::env::set_var("LOCK_NODES", "memory()") };
    unsafe { std::env::set_var("LOCK_PREFIX", "shop:") };
}

fn implicit_manager() -> LockManager {
    set_variables();
    installed().unwrap()
}

#[distributed_lock(key = "order:1")]
async fn write_twice(writes: &Cell<u8>) -> Result<(), LockError> {
    writes.set(1);
    tokio::time::sleep(Duration::from_secs(5)).await;
    writes.set(2);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_manager_from_the_environment_waits_for_functions_without_install() {
    set_variables();
    let (locks, writes) = (LockManager::from_env().unwrap(), Cell::new(0));
    let shutdown = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(writes.get(), 1);
        locks.shutdown(Duration::from_secs(20)).await;
        assert_eq!(writes.get(), 2);
    };
    tokio::join!(write_twice(&writes), shutdown).0.unwrap();
}

#[tokio::test(start_paused = true)]
async fn no_first_call_starts_after_such_a_shutdown_while_its_manager_exists() {
    set_variables();
    let (locks, writes) = (LockManager::from_env().unwrap(), Cell::new(0));
    locks.shutdown(Duration::ZERO).await;
    let error = write_twice(&writes).await.unwrap_err();
    assert_matches!(error, LockError::ShuttingDown { .. });

    drop(locks);
    write_twice(&writes).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn such_a_shutdown_leaves_an_installed_manager_alone() {
    set_variables();
    install(LockManager::from_env().unwrap()).unwrap();
    let other = LockManager::from_env().unwrap();
    other.shutdown(Duration::ZERO).await;
    write_twice(&Cell::new(0)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_manager_with_its_own_prefix_or_nodes_stops_only_its_own_calls() {
    set_variables();
    let builder = || lock_runtime::LockManagerBuilder::from_env().unwrap();
    for other in [builder().prefix("other:"), builder().nodes("memory()")] {
        let other = other.build().unwrap();
        other.shutdown(Duration::ZERO).await;
        write_twice(&Cell::new(0)).await.unwrap();
    }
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

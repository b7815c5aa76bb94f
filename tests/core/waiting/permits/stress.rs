//! A shutdown begins at any step of the callers that wait for a permit.

use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::{DEADLINE, Fleet, eventually};
use std::sync::mpsc;
use std::time::Duration;

#[distributed_lock(key = "exports:{round}", ttl = "30s", wait = forever, permits = 3, manager = locks)]
async fn export(locks: &LockManager, round: u64) -> Result<(), LockError> {
    tokio::task::yield_now().await;
    Ok(())
}

async fn shut_down_while_ten_tasks_call(fleet: &Fleet, round: u64) {
    let locks = fleet.patient_manager().await;
    let tasks = [(); 10].map(|()| {
        let locks = locks.clone();
        tokio::spawn(async move { while export(&locks, round).await.is_ok() {} })
    });
    let has_begun = || locks.stats().acquired > round % 20;
    eventually(DEADLINE, "the tasks get permits", has_begun).await;
    locks.shutdown(Duration::ZERO).await;
    for task in tasks {
        task.await.unwrap();
    }
}

/// A task that spins stops the timers of tokio, so this thread watches the time.
#[test]
fn each_shutdown_ends() {
    const ROUNDS: u64 = 500;
    let fleet = std::sync::Arc::new(Fleet::start(1));
    let ((ended, rounds), servers) = (mpsc::channel(), fleet.clone());
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        for round in 0..ROUNDS {
            runtime.block_on(shut_down_while_ten_tasks_call(&servers, round));
            ended.send(round).unwrap();
        }
    });
    for round in 0..ROUNDS {
        assert_eq!(rounds.recv_timeout(2 * DEADLINE), Ok(round));
    }
}

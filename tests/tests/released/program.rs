//! Stores and clears results. `scripts/released` compiles this file with the library of the last release.
//!
//! Usage: `results pay KEY CENTS RECEIPT`, or `results clear KEY`.

use lock_runtime::{LockError, LockManager};
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let locks = LockManager::from_env().expect("LOCK_NODES is valid");
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [action, key, cents, receipt] if action == "pay" => {
            let cents: u64 = cents.parse().expect("a number");
            let request = serde_json::json!({"currency": "EUR", "cents": cents});
            let receipt = receipt.clone();
            let lock = locks.lock(key).ttl(MINUTE).wait(MINUTE);
            let lock = lock.remember(60 * MINUTE).request(&request);
            match lock.run(|_| async { Ok::<_, ()>(receipt) }).await {
                Ok(paid) => println!("{}", paid.expect("the body succeeds").value),
                Err(LockError::Conflict { .. }) => println!("conflict"),
                Err(error) => panic!("{error}"),
            }
        }
        [action, key] if action == "clear" => {
            locks.clear_result(key).await.expect("the lock is free");
        }
        _ => panic!("wrong arguments: {arguments:?}"),
    }
    locks.shutdown(MINUTE).await;
}

//! This version can share servers with the last release.

mod payments;
mod stored;
mod together;

use lock_runtime::{LockError, LockManager};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The path of a program of the last release, which `scripts/released build` has built.
pub(crate) fn released(program: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join(format!("../target/released/target/debug/{program}"));
    assert!(
        path.exists(),
        "{} is missing: run `scripts/test more released`, which builds it",
        path.display()
    );
    path
}

/// The same call as in `program.rs`, with the key `pay`.
async fn pay(locks: &LockManager, cents: u64, receipt: &'static str) -> Result<String, LockError> {
    let minute = Duration::from_mins(1);
    let request = serde_json::json!({"currency": "EUR", "cents": cents});
    let lock = locks.lock("pay").ttl(minute).wait(minute);
    let lock = lock.remember(60 * minute).request(&request);
    let paid = lock.run(move |_| async move { Ok::<_, LockError>(receipt.to_owned()) });
    Ok(paid.await??.value)
}

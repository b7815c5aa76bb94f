//! A program whose refund has copied the debit's template. It prints why each kind of manager fails.

use lock_runtime::{LockError, LockManager, distributed_lock, memory};
use sqlx::PgPool;

/// Both functions get the same line and the same last name.
macro_rules! modules {
    ($($name:ident),+) => {$(
        mod $name {
            use super::*;

            #[distributed_lock(once_per = "debit:{customer}:{id}", database = db, transaction = _tx)]
            pub(super) async fn run(db: PgPool, customer: i64, id: i64) -> Result<(), LockError> {
                Ok(())
            }
        }
    )+};
}

modules!(debit, refund);

fn main() {
    let _ = (debit::run, refund::run);
    println!(
        "{}",
        LockManager::builder().node(memory()).build().unwrap_err()
    );
    for manager in [LockManager::in_memory, LockManager::unavailable] {
        let panic = std::panic::catch_unwind(manager).unwrap_err();
        println!("{}", panic.downcast::<String>().unwrap());
    }
}

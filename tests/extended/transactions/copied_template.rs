//! A program whose refund has copied the debit's template. It prints why each kind of manager fails.

use lock_runtime::{LockError, LockManager, distributed_lock, memory};
use sqlx::PgPool;

#[distributed_lock(once_per = "debit:{customer}:{id}", database = db, transaction = _tx)]
async fn debit(db: PgPool, customer: i64, id: i64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(once_per = "debit:{user}:{request}", database = db, transaction = _tx)]
async fn refund(db: PgPool, user: i64, request: i64) -> Result<(), LockError> {
    Ok(())
}

fn main() {
    let _ = (debit, refund);
    println!(
        "{}",
        LockManager::builder().node(memory()).build().unwrap_err()
    );
    for manager in [LockManager::in_memory, LockManager::unavailable] {
        let panic = std::panic::catch_unwind(manager).unwrap_err();
        println!("{}", panic.downcast::<String>().unwrap());
    }
}

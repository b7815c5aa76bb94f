//! A program in which a function has copied another's `idempotency_key`. It prints why no manager can be built.

use lock_runtime::{LockError, LockManager, distributed_lock, memory};

#[distributed_lock(idempotency_key = "mail:{id}", remember = "1h", request = ())]
async fn welcome(id: u8) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "mail:{user}", remember = "1h", request = ())]
async fn farewell(user: u8) -> Result<(), LockError> {
    Ok(())
}

fn main() {
    let _ = (welcome, farewell);
    let built = LockManager::builder().node(memory()).build();
    println!("{}", built.unwrap_err());
}

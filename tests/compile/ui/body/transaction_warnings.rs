#![deny(warnings)]

use lock_runtime::transaction::Database;
use lock_runtime::{LockError, distributed_lock};

#[distributed_lock(key = "account", ttl = "8s")]
#[distributed_lock(key = "pay", ttl = "8s", database = db, transaction = tx)]
pub async fn lock_above(db: &impl Database) -> Result<(), LockError> {
    let _ = tx;
    Ok(())
}

#[distributed_lock(key = "provider", ttl = "8s", permits = 3)]
#[distributed_lock(key = "pay", ttl = "8s", database = db, transaction = tx)]
#[distributed_lock(key = "account", ttl = "8s")]
pub async fn permits_above_and_lock_below(db: &impl Database) -> Result<(), LockError> {
    let _ = tx;
    Ok(())
}

#[distributed_lock(key = "pay", ttl = "8s", database = db, transaction = tx)]
pub async fn uses_the_pool(db: &impl Database) -> Result<(), LockError> {
    drop(db.connect().await);
    Ok(())
}

pub struct Pool {
    pub tx: u8,
    pub permits: u8,
}

impl Pool {
    fn begin(&self) -> u8 {
        self.tx
    }
}

#[distributed_lock(key = "account", ttl = "8s")]
#[distributed_lock(key = "pay", ttl = "8s", database = db, transaction = tx)]
pub async fn begins_its_own(db: &impl Database, pool: Pool) -> Result<u8, LockError> {
    let before = pool.tx + pool.permits;
    let tx = pool.begin();
    Ok(tx + before)
}

fn main() {}

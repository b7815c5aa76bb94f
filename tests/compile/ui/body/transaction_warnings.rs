#![deny(warnings)]

use lock_runtime::transaction::{Database, Session};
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
pub async fn uses_another_pool(db: &impl Database, other: &impl Database) -> Result<(), LockError> {
    drop(other.connect().await);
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

#[distributed_lock(key = "pay", ttl = "8s", database = db, transaction = tx)]
pub async fn has_its_own_in_a_block(db: &impl Database, pool: Pool) -> Result<u8, LockError> {
    let own = {
        let tx = pool.begin();
        tx + 1
    };
    let _ = tx;
    Ok(own)
}

#[distributed_lock(key = "pay", ttl = "8s", database = db, transaction = tx)]
pub async fn formats_it<D>(db: &D) -> Result<String, LockError>
where
    D: Database<Session: Session<Connection: std::fmt::Debug>>,
{
    Ok(format!("{tx:?}"))
}

#[allow(unused_variables)]
#[distributed_lock(key = "pay", ttl = "8s", database = db, transaction = tx)]
pub async fn allowed(db: &impl Database) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "pay", ttl = "8s", database = db, transaction = tx)]
#[expect(unused_variables)]
pub async fn expected(db: &impl Database) -> Result<(), LockError> {
    Ok(())
}

#[expect(unused)]
pub mod expected_in_a_module {
    use super::{Database, LockError, distributed_lock};

    #[distributed_lock(key = "pay", ttl = "8s", database = db, transaction = tx)]
    pub async fn pay(db: &impl Database) -> Result<(), LockError> {
        Ok(())
    }
}

#[distributed_lock(key = "pay", ttl = "8s", database = db, transaction = tx)]
pub async fn borrows_its_own(db: &impl Database, pool: Pool) -> Result<u8, LockError> {
    let Some(mut tx) = Some(pool.begin()) else {
        return Ok(0);
    };
    Ok(std::mem::take(&mut tx))
}

#[forbid(unused_mut)]
#[distributed_lock(key = "pay", ttl = "8s", database = db, transaction = tx)]
pub async fn borrows_both(db: &impl Database, pool: Pool) -> Result<u8, LockError> {
    let own = {
        let mut tx = pool.begin();
        std::mem::take(&mut tx)
    };
    let _ = &mut tx;
    Ok(own)
}

fn main() {}

//! A result must be stored under the client's `IdempotencyKey`.
use lock_runtime::transaction::Database;
use lock_runtime::{IdempotencyKey, LockError, distributed_lock};

#[distributed_lock(key = "account:{user}", remember = "1d", request = &id)]
async fn deleted(user: u64, id: IdempotencyKey) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "pay:{id}", idempotency_key = "account:{user}", remember = "1d", request = &id, database = db, transaction = _tx)]
async fn swapped(db: impl Database + 'static, user: u64, id: IdempotencyKey) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(idempotency_key = "pay:{user}:id", remember = "1d", request = ())]
async fn no_placeholder(user: u64, id: lock_runtime::IdempotencyKey) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "pay", remember = "1d", request = (), on_cancel = stop)]
async fn reference(_: &IdempotencyKey) -> Result<(), LockError> {
    Ok(())
}

struct User {
    id: u64,
}

#[async_trait::async_trait]
trait Shop {
    #[distributed_lock(idempotency_key = "pay:{user.id}", remember = "1d", request = ())]
    async fn field_of_that_name(user: User, id: IdempotencyKey) -> Result<(), LockError> {
        Ok(())
    }
}

#[distributed_lock(key = ["a", "b"])]
async fn list() -> Result<(), LockError> {
    Ok(())
}

fn main() {}

use lock_runtime::{LockError, distributed_lock};

#[distributed_lock(idempotency_key = "pay:{id}", request = id, database = db)]
async fn no_remember(id: u64, db: ()) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(remember = "1h", request = ())]
async fn no_key(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(idempotency_key = id, remember = "1h", request = ())]
async fn raw_key(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(idempotency_key = "{id}:pay", remember = "1h", request = ())]
async fn no_literal_start(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(idempotency_key = "pay:id", remember = "1h", request = ())]
async fn constant(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(idempotency_key = "", remember = "1h", request = ())]
async fn empty(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(idempotency_key = "pay:{id + 1}", remember = "1h", request = ())]
async fn expression(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(idempotency_key = "pay:{id}", idempotency_key = "pay:{id}", remember = "1h", request = ())]
async fn twice(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(key = "pay:{id}", idempotency_key = "pay:{id}", remember = "1h", request = id, database = db, transaction = tx)]
async fn same_as_key(id: u64, db: ()) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(idempotency_key = "pay:{id}", keys = ["a", "pay:{id}"], remember = "1h", request = id, database = db, transaction = tx)]
async fn among_keys(id: u64, db: ()) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(key = "account", idempotency_key = "pay:{id}", remember = "1h")]
async fn no_transaction(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(keys = ["a", "b"], idempotency_key = "pay:{id}", remember = "1h", database = db, transaction = tx)]
async fn no_request(id: u64, db: ()) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(idempotency_key = "pay:{id}", remember = "1h", request = (), every = "1h", max_hold = "30d")]
async fn job(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(idempotency_key = "pay:{id}", remember = "1h", request = (), permits = 2)]
async fn semaphore(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(idempotencyKey = "pay:{id}", remember = "1h", request = ())]
async fn camel_case(id: u64) -> Result<u64, LockError> {
    Ok(id)
}

#[distributed_lock(key = "account", idempotency_key = "pay:{id}", remember = "1h", request = id, database = db, transaction = tx, lease = _lease)]
async fn point(id: u64, db: ()) -> Result<(), LockError> {
    _lease.point_of_no_return().await
}

fn main() {}

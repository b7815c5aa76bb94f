use lock_runtime::{LockError, distributed_lock};

#[distributed_lock(key = "k", ttl = "8s", transaction = tx)]
async fn without_database() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", database = pool, isolation = read_committed, on_replay = |value| value)]
async fn without_transaction(pool: u8) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", on_busy = skip, database = pool, transaction = tx)]
async fn without_result(pool: u8) {}

#[distributed_lock(key = "k", ttl = "8s", database = tx, transaction = tx)]
async fn hides_a_parameter(tx: u8) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", lease = lease)]
async fn without_remember() -> Result<(), LockError> {
    lease.point_of_no_return().await
}

#[distributed_lock(key = "k", ttl = "8s", remember = "1h", request = (), on_cancel = stop, lease = lease)]
async fn stops() -> Result<(), LockError> {
    lease.point_of_no_return().await
}

fn main() {}

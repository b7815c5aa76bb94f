use lock_runtime::{LockError, distributed_lock};

#[distributed_lock(key = "k", ttl = "8s", redis = optional)]
async fn no_transaction() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", redis = "redis://127.0.0.1")]
async fn a_server() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", every = "1h", database = db, transaction = tx, redis = optional, max_hold = "30d")]
async fn period(db: ()) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", remember = "1h", request = (), lease = _lease, database = db, transaction = tx, redis = optional)]
async fn point(db: ()) -> Result<(), LockError> {
    _lease.point_of_no_return().await
}

#[distributed_lock(keys = ["pay", "account"], ttl = "8s", remember = "1h", database = db, transaction = tx)]
async fn no_request(db: ()) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", remember = "1h", request = (), database = db)]
async fn no_pool(db: String) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", remember = "1h", request = (), database = db, transaction = tx, redis = unused)]
async fn unused_without_once_per(db: ()) -> Result<(), LockError> {
    Ok(())
}

fn main() {}

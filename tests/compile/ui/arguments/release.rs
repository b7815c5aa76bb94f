use lock_runtime::{LockError, distributed_lock};

#[distributed_lock(key = "k", ttl = "8s", release = later)]
async fn unknown() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", every = "1h", release = background, max_hold = "30d")]
async fn job() -> Result<(), LockError> {
    Ok(())
}

fn main() {}

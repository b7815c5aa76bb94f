use lock_runtime::{LockError, distributed_lock};

struct Shop;

impl Shop {
    #[distributed_lock(key = "k", ttl = "8s", on_cancel = finish)]
    async fn borrows_self(&self) -> Result<(), LockError> {
        Ok(())
    }
}

#[distributed_lock(key = "k", ttl = "8s", remember = "1h", request = ())]
async fn borrows(_text: &str, _fine: &'static str) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", on_cancel = ignore)]
async fn unknown_word() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(keys = ["a", "b"], ttl = "8s", remember = "1h")]
async fn several_keys() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", remember = "1h", request = (), every = "5m", max_hold = "30d")]
async fn job() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", remember = "400d", request = ())]
async fn too_long() -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", request = _cents)]
async fn only_request(_cents: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", remember = "1h", request = "{_cents}")]
async fn template(_cents: u64) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "k", ttl = "8s", remember = "1h", request = ())]
async fn not_serializable() -> Result<Shop, LockError> {
    Ok(Shop)
}

#[distributed_lock(key = "k", ttl = "8s", remember = "1h", request = ())]
async fn hidden_type() -> Result<impl Sized, LockError> {
    Ok(Shop)
}

fn main() {}

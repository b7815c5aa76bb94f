//! Functions that the check of `IdempotencyKey` must accept without a warning.
#![allow(missing_docs, clippy::missing_errors_doc, clippy::manual_async_fn)]
#![deny(clippy::absolute_paths)]

use lock_runtime::{IdempotencyKey, LockError, distributed_lock};

#[distributed_lock(idempotency_key = "pay:{r#type.as_str()}", remember = "1d", request = ())]
#[distributed_lock(key = "provider", permits = 3)]
pub async fn one_is_enough(other: IdempotencyKey, r#type: IdempotencyKey) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = "pay:{id:?}", remember = "1d", request = (), on_cancel = stop)]
pub async fn reference(id: &IdempotencyKey) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(key = ["pay", id.as_str()].join(":"), remember = "1d", request = ())]
pub async fn expression(id: IdempotencyKey) -> Result<(), LockError> {
    Ok(())
}

#[distributed_lock(idempotency_key = "pay:{text}", remember = "1d", request = ())]
pub fn renamed(id: &IdempotencyKey) -> impl Future<Output = Result<(), LockError>> {
    let text = id.to_string();
    async move { Ok(()) }
}

#[distributed_lock(key = "pay", remember = "1d", request = ())]
pub async fn removed(#[cfg(feature = "plain")] id: IdempotencyKey) -> Result<(), LockError> {
    Ok(())
}

pub mod own_type {
    #[allow(clippy::wildcard_imports)]
    use lock_runtime::*;

    #[derive(Debug)]
    pub struct IdempotencyKey(pub str);

    #[distributed_lock(crate = lock_runtime, key = "order:{order}", remember = "1d", request = ())]
    pub async fn charge(order: u64, key: &'static IdempotencyKey) -> Result<usize, LockError> {
        Ok(key.0.len())
    }

    #[distributed_lock(key = "generic", remember = "1d", request = ())]
    pub async fn generic<IdempotencyKey: Send + 'static>(_: IdempotencyKey) -> Result<(), LockError> {
        Ok(())
    }
}

//! Some macros wrap the whole function into another one, for example to cache its results. The inner function keeps its
//! lock.

use std::cell::Cell;

use lock_runtime::distributed_lock;

use crate::calls::functions::other_macros::{LockManager, Outcome, assert_holds};

thread_local! {
    static CACHE: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Expands like such an attribute. The attributes below it move to the inner function.
macro_rules! memoized {
    ($(#[$inner:meta])* async fn $name:ident($locks:ident: $manager:ty, $param:ident: $ty:ty) -> $ret:ty $body:block) => {
        async fn $name($locks: $manager, $param: $ty) -> $ret {
            $(#[$inner])*
            async fn inner($locks: $manager, $param: $ty) -> $ret $body

            if let Some(cached) = CACHE.get() {
                return Ok(cached);
            }
            let value = inner($locks, $param).await?;
            CACHE.set(Some(value));
            Ok(value)
        }
    };
}

memoized! {
    #[distributed_lock(key = "{id}", ttl = "8s", manager = locks)]
    async fn memoized_function(locks: &LockManager, id: u64) -> Outcome<u64> {
        assert_holds("7");
        Ok(id)
    }
}

#[tokio::test]
async fn a_cached_result_needs_no_lock() -> Outcome<()> {
    let locks = LockManager::in_memory();
    assert_eq!(memoized_function(&locks, 7).await?, 7);
    assert_eq!(memoized_function(&locks, 7).await?, 7);
    assert_eq!(locks.stats().acquired, 1);
    Ok(())
}

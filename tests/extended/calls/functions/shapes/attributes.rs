//! Functions with other attributes, and with `extern` or `unsafe`.

use lock_runtime::distributed_lock;

use crate::calls::functions::shapes::{LockManager, Outcome, assert_holds, locks};

/// Documented above
#[must_use = "on purpose"]
#[distributed_lock(key = "{id}", ttl = "8s", manager = locks())]
/// and below.
#[inline(never)]
#[cfg(not(any()))]
#[allow(clippy::mixed_attributes_style, unused_variables)]
async fn decorated(id: u8) -> Outcome<u8> {
    #![allow(clippy::no_effect_underscore_binding)]
    //! And inside.
    let unused = 8;
    let _unused = 8;
    assert_holds("7");
    Ok(id)
}

#[tokio::test]
async fn attributes_and_documentation_on_all_sides() -> Outcome<()> {
    assert_eq!(decorated(7).await?, 7);
    Ok(())
}

#[cfg(any())]
#[distributed_lock(key = "{id}", ttl = "8s")]
async fn configured(id: Missing) -> Outcome<u8> {}

#[distributed_lock(key = "{id}", ttl = "8s", manager = locks())]
#[cfg(any())]
async fn configured(id: Missing) -> Outcome<u8> {}

#[cfg_attr(not(any()), distributed_lock(key = "{id}", ttl = "8s", manager = locks()))]
async fn configured(id: u8) -> Outcome<u8> {
    assert_holds("7");
    Ok(id)
}

#[tokio::test]
async fn cfg_on_either_side_and_cfg_attr() -> Outcome<()> {
    assert_eq!(configured(7).await?, 7);
    Ok(())
}

mod old {
    use super::*;

    #[deprecated = "above"]
    #[distributed_lock(key = "{id}", ttl = "8s", manager = locks())]
    pub(super) async fn above(id: u8) -> Outcome<u8> {
        assert_holds("7");
        Ok(id)
    }

    #[distributed_lock(key = "{id}", ttl = "8s", manager = locks())]
    #[deprecated = "below"]
    pub(in crate::calls::functions::shapes::attributes) async fn below(id: u8) -> Outcome<u8> {
        assert_holds("7");
        Ok(id)
    }
}

#[tokio::test]
async fn calls_of_deprecated_functions_still_cause_a_warning() -> Outcome<()> {
    #[expect(deprecated)]
    let above = old::above(7);
    #[expect(deprecated)]
    let below = old::below(7);
    assert_eq!(above.await? + below.await?, 14);
    Ok(())
}

#[tokio::test]
async fn a_future_that_is_not_awaited_still_causes_a_warning() {
    #[expect(unused_must_use)]
    {
        decorated(7);
    }
}

#[expect(dead_code)]
#[distributed_lock(key = "dead", ttl = "8s")]
async fn never_called() -> Outcome<()> {
    Ok(())
}

#[distributed_lock(key = "upper:{id}", ttl = "8s", manager = locks)]
#[distributed_lock(key = "lower:{id}", ttl = "8s", manager = locks)]
async fn stacked(locks: &LockManager, id: u8) -> Outcome<u64> {
    // The upper attribute is expanded first, so its lock is the inner one.
    assert_holds("upper:7");
    Ok(locks.stats().acquired)
}

#[tokio::test]
async fn two_locks_on_one_function() -> Outcome<()> {
    assert_eq!(stacked(&locks(), 7).await?, 2);
    Ok(())
}

#[distributed_lock(key = "test", ttl = "8s", manager = locks())]
#[tokio::test]
async fn above_a_tokio_test() -> Outcome<()> {
    assert_holds("test");
    Ok(())
}

#[distributed_lock(key = "main", ttl = "8s", on_busy = skip, manager = locks())]
#[tokio::main(flavor = "current_thread")]
async fn main() {
    assert_holds("main");
    tokio::task::yield_now().await;
}

#[test]
fn above_tokio_main() {
    main();
}

#[distributed_lock(key = "extern:{value}", ttl = "8s", manager = locks())]
#[expect(improper_ctypes_definitions)]
async extern "C" fn extern_function(value: u8) -> Outcome<u8> {
    assert_holds("extern:8");
    Ok(value)
}

#[tokio::test]
async fn extern_functions() -> Outcome<()> {
    assert_eq!(extern_function(8).await?, 8);
    Ok(())
}

#[tokio::test]
async fn a_guarded_function_inside_another_one() -> Outcome<()> {
    #[distributed_lock(key = "outer", ttl = "8s", manager = locks)]
    async fn outer(locks: &LockManager) -> Outcome<u8> {
        #[distributed_lock(key = "inner", ttl = "8s", manager = locks)]
        async fn inner(locks: &LockManager) -> Outcome<u8> {
            assert_holds("inner");
            Ok(1)
        }

        let below = inner(locks).await?;
        assert_holds("outer");
        Ok(below + 1)
    }

    assert_eq!(outer(&locks()).await?, 2);
    Ok(())
}

/// # Safety
///
/// `value` must point to a value.
#[allow(unsafe_code)]
#[distributed_lock(key = "unsafe", ttl = "8s", manager = locks())]
async unsafe fn read(value: *const u8) -> Outcome<u8> {
    assert_holds("unsafe");
    // SAFETY: the caller guarantees that the pointer is valid.
    Ok(unsafe { *value })
}

#[tokio::test]
#[allow(unsafe_code)]
async fn an_unsafe_function() -> Outcome<()> {
    // SAFETY: the pointer comes from a reference.
    assert_eq!(unsafe { read(&8) }.await?, 8);
    Ok(())
}

//! The future of a guarded function is only a little larger than that of the same function without the lock.

use lock_runtime::distributed_lock;

use crate::calls::functions::shapes::{LockManager, Outcome};

/// Space for the guard and the state of the generated code, in bytes.
const MAX_OVERHEAD: usize = 328;

macro_rules! with_and_without_lock {
    ($guarded:ident $plain:ident ($($param:ident: $ty:ty),*) $body:block) => {
        #[distributed_lock(key = "k", ttl = "8s", manager = locks)]
        #[allow(clippy::large_types_passed_by_value, clippy::many_single_char_names, clippy::too_many_arguments)]
        async fn $guarded(locks: &LockManager, $($param: $ty),*) -> Outcome<u64> $body

        #[allow(clippy::large_types_passed_by_value, clippy::many_single_char_names, clippy::too_many_arguments)]
        async fn $plain(_locks: &LockManager, $($param: $ty),*) -> Outcome<u64> $body
    };
}

with_and_without_lock!(small plain_small(n: u64) {
    tokio::task::yield_now().await;
    Ok(n)
});

with_and_without_lock!(many plain_many(a: u64, b: String, c: Vec<u8>, d: [u64; 8], e: Option<String>, f: u8, g: Box<u8>, h: (u64, u64)) {
    tokio::task::yield_now().await;
    let lengths = b.len() + c.len() + e.map_or(0, |e| e.len());
    Ok(a + d[0] + h.0 + u64::from(f + *g) + lengths as u64)
});

with_and_without_lock!(large_parameter plain_large_parameter(bytes: [u8; 4096]) {
    tokio::task::yield_now().await;
    Ok(bytes[0].into())
});

with_and_without_lock!(large_body plain_large_body(n: u8) {
    let mut bytes = [n; 4096];
    for byte in &mut bytes {
        tokio::task::yield_now().await;
        *byte += 1;
    }
    Ok(bytes[3].into())
});

with_and_without_lock!(used_early plain_used_early(bytes: [u8; 4096]) {
    let first = bytes[0];
    tokio::task::yield_now().await;
    Ok(first.into())
});

with_and_without_lock!(unused plain_unused(_bytes: [u8; 4096]) {
    tokio::task::yield_now().await;
    Ok(0)
});

/// A name, the size of the parameters, and the sizes of the futures with and without the lock.
type Sizes = (&'static str, usize, usize, usize);

macro_rules! sizes {
    ($name:literal, $guarded:ident, $plain:ident, $locks:ident, $($argument:expr),*) => {
        (
            $name,
            0 $(+ size_of_val(&$argument))*,
            size_of_val(&$guarded($locks, $($argument),*)),
            size_of_val(&$plain($locks, $($argument),*)),
        )
    };
}

fn sizes(locks: &LockManager) -> [Sizes; 6] {
    let large = [0_u8; 4096];
    [
        sizes!("small", small, plain_small, locks, 1_u64),
        sizes!(
            "many parameters",
            many,
            plain_many,
            locks,
            1_u64,
            String::new(),
            Vec::<u8>::new(),
            [0_u64; 8],
            None::<String>,
            1_u8,
            Box::new(1_u8),
            (1_u64, 1_u64)
        ),
        sizes!(
            "a large parameter",
            large_parameter,
            plain_large_parameter,
            locks,
            large
        ),
        sizes!("a large body", large_body, plain_large_body, locks, 1_u8),
        sizes!("used early", used_early, plain_used_early, locks, large),
        sizes!("unused", unused, plain_unused, locks, large),
    ]
}

fn assert_small_overhead(name: &str, guarded: usize, plain: usize) {
    println!("{name}: {guarded} bytes with the lock, {plain} without it");
    assert!(
        guarded <= plain + MAX_OVERHEAD,
        "{name}: {guarded} bytes with the lock, {plain} without it"
    );
}

/// A future contains each parameter twice: as an argument, and as a variable of the body. A guarded function has one
/// more copy while it waits for the lock. A function without a lock needs only one copy if it uses the parameter before
/// its first await.
#[test]
fn a_guarded_future_is_only_a_little_larger() {
    for (name, parameters, guarded, plain) in sizes(&LockManager::in_memory()) {
        let is_used_early = ["used early", "unused"].contains(&name);
        let copies = if is_used_early { 2 } else { 1 };
        assert_small_overhead(name, guarded, plain + copies * parameters);
    }
}

/// The generated code must not copy the future of the body. Otherwise, each nested call would double the size.
#[tokio::test]
async fn nested_calls_do_not_multiply_the_size() -> Outcome<()> {
    #[distributed_lock(key = "outer", ttl = "8s", manager = locks)]
    async fn outer(locks: &LockManager) -> Outcome<u64> {
        large_body(locks, 1).await
    }

    let locks = LockManager::in_memory();
    assert_small_overhead(
        "nested",
        size_of_val(&outer(&locks)),
        size_of_val(&large_body(&locks, 1)),
    );
    assert_eq!(outer(&locks).await?, 2);
    Ok(())
}

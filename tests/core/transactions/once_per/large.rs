//! The memory for hashing a request, and the time for checking a result, are in proportion to their size.

use super::*;
use lock_tests::allocator::{live_bytes, take_peak_bytes};
use rustix::time::{ClockId, clock_gettime};

const SIZE: usize = 1 << 20;

#[derive(Serialize)]
struct Upload<'a> {
    content: &'a [u8],
    id: u8,
}

#[distributed_lock(once_per = "upload:{id}", database = db, transaction = _tx)]
async fn store(
    db: &SqlitePool,
    id: u8,
    bytes: &[u8],
    upload: Option<Upload<'_>>,
) -> Result<(), Error> {
    Ok(())
}

#[tokio::test]
async fn a_large_parameter_needs_at_most_five_times_its_size() {
    lock_tests::require_own_process();
    let (db, locks) = (sqlite().await, alone());
    // Each of these bytes takes two in CBOR.
    let content = &vec![255; SIZE][..];
    for (id, bytes, upload) in [
        (1, content, None),
        (2, &[], Some(Upload { content, id: 2 })),
    ] {
        let before = live_bytes();
        take_peak_bytes();
        locks.scope(store(&db, id, bytes, upload)).await.unwrap();
        let peak = take_peak_bytes() - before;
        assert!(peak <= 5 * SIZE, "{id}: {peak}");
    }
}

/// Other processes do not count towards this thread's CPU time.
#[tokio::test]
async fn the_time_for_a_result_in_hex_is_linear() {
    let cpu = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap();
    let time = async |size: usize| {
        let builder = LockManager::builder().node(lock_runtime::memory());
        let locks = builder.max_result_size(512 << 10).build().unwrap();
        let lock = locks.lock("k").remember(HOUR).stop_on_cancel();
        let before = cpu();
        let stored = lock.run(async |_| Ok::<_, ()>("1e2a".repeat(size / 4)));
        stored.await.unwrap().unwrap();
        cpu().saturating_sub(before)
    };

    let (small, large) = (time(5000).await, time(500_000).await);
    assert!(large < small * 300, "{small:?} and {large:?}");
}

//! The memory for hashing a request is in proportion to its size.

use super::*;
use lock_tests::allocator::{live_bytes, take_peak_bytes};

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

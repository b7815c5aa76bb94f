//! Which locks stop a body after its point of no return.

use lock_runtime::{Lease, LockError, LockManager, distributed_lock};
use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;
use tokio::time::sleep;

/// Without renewal, each lock of these tests is lost in this time.
const CHARGE: Duration = Duration::from_secs(20);

async fn charge_and_book(lease: &Lease, is_booked: &AtomicBool) -> Result<u32, LockError> {
    lease.point_of_no_return().await?;
    sleep(CHARGE).await;
    is_booked.store(true, SeqCst);
    Ok(7)
}

#[distributed_lock(key = "account", ttl = "8s", extend = false)]
#[distributed_lock(key = "pay", ttl = "8s", extend = false, remember = "1h", request = (), lease = lease, name = "pay")]
async fn plain_above(is_booked: Arc<AtomicBool>) -> Result<u32, LockError> {
    charge_and_book(lease, &is_booked).await
}

#[distributed_lock(key = "pay", ttl = "8s", extend = false, remember = "1h", request = (), lease = lease, name = "pay")]
#[distributed_lock(key = "account", ttl = "8s", extend = false)]
#[distributed_lock(key = "provider", ttl = "8s", extend = false, permits = 2, on_cancel = finish)]
async fn plain_below(is_booked: Arc<AtomicBool>) -> Result<u32, LockError> {
    charge_and_book(lease, &is_booked).await
}

#[distributed_lock(key = "inner", ttl = "8s", extend = false)]
async fn inner() -> Result<(), LockError> {
    sleep(CHARGE).await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn two_attributes_deliver_the_result_in_both_orders() {
    let above = LockManager::in_memory().scope(plain_above(Arc::default()));
    assert_eq!(above.await.unwrap(), 7);
    let below = LockManager::in_memory().scope(plain_below(Arc::default()));
    assert_eq!(below.await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn another_enclosing_body_stops_and_the_payment_ends() {
    let (locks, is_booked) = (LockManager::in_memory(), Arc::<AtomicBool>::default());
    let outer = locks.lock("outer").ttl(CHARGE / 2).extend(false);
    let outer = outer.run(|_| plain_above(Arc::clone(&is_booked)));
    let error = locks.scope(outer).await.unwrap_err();
    assert_matches!(error, LockError::Lost { .. });
    locks.shutdown(CHARGE).await;
    assert!(is_booked.load(SeqCst));
}

#[tokio::test(start_paused = true)]
async fn only_a_lock_from_after_the_point_stops_its_function() {
    #[distributed_lock(key = "pay", ttl = "8s", remember = "1h", request = (), lease = lease, name = "pay")]
    async fn pay() -> Result<(bool, bool), LockError> {
        let (before, passed) = tokio::join!(inner(), async {
            sleep(CHARGE / 20).await;
            lease.point_of_no_return().await
        });
        passed?;
        Ok((before.is_ok(), inner().await.is_ok()))
    }
    let ended = LockManager::in_memory().scope(pay()).await;
    assert_eq!(ended.unwrap(), (true, false));
}

/// Another macro can run code after the upper attribute has returned, so the lower lock must still stop the function.
#[tokio::test(start_paused = true)]
async fn a_lock_behind_another_macro_stops_the_function_after_its_point() {
    #[distributed_lock(key = "pay", remember = "1h", request = (), lease = lease, name = "pay")]
    #[tracing::instrument]
    #[distributed_lock(key = "account", ttl = "8s", extend = false)]
    async fn pay() -> Result<(), LockError> {
        lease.point_of_no_return().await?;
        sleep(Duration::from_secs(20)).await;
        Ok(())
    }

    let error = LockManager::in_memory().scope(pay()).await.unwrap_err();
    assert_matches!(error, LockError::Lost { .. });
}

//! `permits` in an attribute above a lock, as the compiler advises for each argument that needs a single holder.

use crate::transactions::{Error, PgPool, start};
use futures_util::future::{join_all, try_join};
use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::DEADLINE;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;
use tokio::sync::Barrier;
use tokio::time::timeout;

/// While the lock of user 1 is busy and five calls wait for it, two other users must get both permits.
async fn assert_waiting_calls_hold_no_permit<F>(call: impl Fn(u8, Arc<Barrier>) -> F)
where
    F: Future<Output = Result<(), Error>>,
{
    let locks = LockManager::in_memory_all_due();
    let busy = locks.lock("user:1").acquire().await.unwrap();
    let waiting = join_all((0..5).map(|_| call(1, Arc::new(Barrier::new(1)))));
    let others = async {
        let both = Arc::new(Barrier::new(2));
        let calls = try_join(call(2, both.clone()), call(3, both));
        let ran = timeout(DEADLINE, calls).await;
        ran.expect("both permits are free").unwrap();
        busy.release().await.unwrap();
    };

    let (waited, ()) = locks
        .scope(async { tokio::join!(biased; waiting, others) })
        .await;
    assert!(waited.iter().all(Result::is_ok), "{waited:?}");
}

macro_rules! cases {
    ($user:ident; $($name:ident: $($argument:ident = $value:expr),+;)+) => {$(
        #[tokio::test(start_paused = true)]
        async fn $name() {
            #[distributed_lock(key = "provider", permits = 2, wait = "1h")]
            #[distributed_lock(wait = "1h", name = "stacked", $($argument = $value),+)]
            async fn call($user: u8, others: Arc<Barrier>) -> Result<(), Error> {
                others.wait().await;
                Ok(())
            }
            assert_waiting_calls_hold_no_permit(call).await;
        }
    )+};
}

cases! {
    user;
    above_keys: keys = ["user:{user}", "wallet:{user}"];
    above_remember: key = "user:{user}", remember = "1h", request = ();
    above_cron: key = "user:{user}", cron = "@yearly", max_hold = "1m";
    above_every: key = "user:{user}", every = "1h", max_hold = "1m";
    above_tick: key = "user:{user}", tick = u32::from(user), max_hold = "1m";
}

#[tokio::test(start_paused = true)]
async fn above_fenced() {
    #[distributed_lock(key = "provider", permits = 2, wait = "1h")]
    #[distributed_lock(key = "user:{user}", wait = "1h", fenced = true, lease = lease)]
    async fn call(user: u8, others: Arc<Barrier>) -> Result<(), Error> {
        assert!(lease.fence().is_some());
        others.wait().await;
        Ok(())
    }
    assert_waiting_calls_hold_no_permit(call).await;
}

#[tokio::test]
async fn above_transaction() {
    #[distributed_lock(key = "provider", permits = 2, wait = "1h")]
    #[distributed_lock(key = "user:{user}", wait = "1h", database = db, transaction = tx)]
    async fn call(db: &PgPool, user: u8, others: Arc<Barrier>) -> Result<(), Error> {
        others.wait().await;
        let insert = sqlx::query("INSERT INTO ledger DEFAULT VALUES");
        insert.execute(&mut *tx).await?;
        Ok(())
    }
    let (postgres, db) = start().await;
    assert_waiting_calls_hold_no_permit(|user, others| call(&db, user, others)).await;
    assert_eq!(postgres.query("SELECT count(*) FROM ledger"), "7");
}

#[tokio::test(start_paused = true)]
async fn a_call_without_a_permit_is_neither_a_success_nor_a_stored_result() {
    static RUNS: AtomicUsize = AtomicUsize::new(0);

    #[distributed_lock(key = "provider", permits = 1)]
    #[distributed_lock(key = "stacked-job", tick = tick, max_hold = "1m")]
    async fn job(tick: u32) -> Result<(), LockError> {
        RUNS.fetch_add(1, SeqCst);
        Ok(())
    }
    #[distributed_lock(key = "provider", permits = 1)]
    #[distributed_lock(key = "stacked-result", remember = "1h", request = ())]
    async fn charge() -> Result<(), LockError> {
        RUNS.fetch_add(1, SeqCst);
        Ok(())
    }

    let locks = LockManager::in_memory();
    let busy = locks.lock("provider").acquire().await.unwrap();
    assert!(locks.scope(job(1)).await.unwrap_err().is_busy());
    assert!(locks.scope(charge()).await.unwrap_err().is_busy());
    busy.release().await.unwrap();

    locks.scope(job(1)).await.unwrap();
    locks.scope(charge()).await.unwrap();
    assert_eq!(RUNS.load(SeqCst), 2);
}

#[tokio::test(start_paused = true)]
async fn the_builder_advises_the_same_order() {
    let locks = LockManager::in_memory();
    let refused = locks.lock_all(["a", "b"]).permits(2).acquire().await;
    let error = refused.unwrap_err().to_string();
    assert!(error.contains("take the permit inside"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_key_that_is_listed_five_times_takes_one_permit() {
    let locks = LockManager::in_memory();
    let five = || locks.lock_all(["k"; 5]).permits(2).wait(Duration::ZERO);
    let both = [five().acquire().await, five().acquire().await];
    assert!(both.iter().all(Result::is_ok), "{both:?}");
    assert!(five().acquire().await.unwrap_err().is_busy());
}

//! Such a payment during a shutdown.

use super::*;
use lock_runtime::OnLost;
use std::assert_matches;

#[tokio::test]
async fn a_shutdown_rejects_its_queue_and_waits_for_it_until_the_grace_period_ends() {
    on_each_database(async |mut bank, fleet| {
        for (id, grace) in [(1, DEADLINE), (2, Duration::ZERO)] {
            bank.locks = fleet.patient_manager().await;
            let running = Running::start(|work| unused(bank.clone(), id, work)).await;
            let queued = bank.queue(9);
            let mut shutdown = bank.locks.shutdown(grace).boxed();
            let early = (&mut shutdown).now_or_never();

            let error = lock_error(queued.await);
            assert_matches!(error, LockError::ShuttingDown { .. });
            if grace.is_zero() {
                let error = lock_error(running.0.await.unwrap());
                assert_matches!(error, LockError::Lost { .. });
            } else {
                assert_eq!(early, None);
                running.finish().await.unwrap();
                assert_eq!(shutdown.await.stopped, 0);
            }
        }
        assert_eq!(bank.rows().await, 1);
    })
    .await;
}

#[tokio::test]
async fn a_call_that_gets_its_turn_just_before_a_shutdown_does_not_start() {
    /// Keys are taken in sorted order, so the shared key is the last one that this call waits for.
    #[distributed_lock(key = "wallet", once_per = "pay:{id}", name = "pay", ignore = [work], ttl = "30s", redis = unused,
        manager = bank.locks, database = bank.db, transaction = _tx)]
    async fn pay(bank: Bank, id: u8, work: Work) -> Paid {
        work.await.map(|()| 0)
    }

    on_each_database(async |bank, _| {
        let running = Running::start(|work| pay(bank.clone(), 1, work)).await;
        let mut queued = pay(bank.clone(), 2, nothing()).boxed();
        assert!((&mut queued).now_or_never().is_none());
        running.finish().await.unwrap();
        let _keeps_draining = bank.locks.lock("other").ttl(TTL).acquire().await.unwrap();
        assert_eq!(bank.locks.shutdown(HOUR).now_or_never(), None);

        let error = lock_error(queued.await);
        assert_matches!(error, LockError::ShuttingDown { .. });
    })
    .await;
}

#[tokio::test]
async fn a_job_can_still_pay_during_the_grace_period() {
    on_each_database(async |bank, _| {
        let job = bank.locks.lock("job").ttl(TTL).tick(1).run(async |_| {
            assert_eq!(bank.locks.shutdown(HOUR).now_or_never(), None);
            unused(bank.clone(), 1, nothing()).await
        });

        job.await.unwrap().unwrap();
        assert_eq!(bank.rows().await, 1);
    })
    .await;
}

#[tokio::test]
async fn the_end_of_the_grace_period_rejects_a_nested_call_in_its_queue() {
    /// It borrows, so it keeps its turn for as long as it is not polled.
    #[distributed_lock(key = "account", once_per = "pay:{id}", name = "pay", ignore = [work], ttl = "30s", wait = "30s",
        redis = unused, database = db, transaction = _tx)]
    async fn pay(db: &SqlitePool, id: u8, work: Work) -> Result<(), Error> {
        work.await
    }

    let (db, locks) = (sqlite().await, alone());
    let mut holder = Box::pin(locks.scope(pay(&db, 1, pending().boxed())));
    assert!((&mut holder).now_or_never().is_none());
    let outer = locks.lock("outer").ttl(TTL).on_lost(OnLost::Continue);
    let mut nested = Box::pin(outer.run(|_| locks.scope(pay(&db, 2, nothing()))));
    assert!((&mut nested).now_or_never().is_none());

    let (ended, _) = tokio::join!(nested, locks.shutdown(SECOND / 10));

    let error = lock_error(ended.unwrap());
    assert_matches!(error, LockError::ShuttingDown { .. });
}

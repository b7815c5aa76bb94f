//! The warning about a function that needs Redis on the key of such a payment.

use std::assert_matches;

use super::*;

const SHARED_KEY: &str = "WARN message=function needs Redis but shares a key";

#[tokio::test]
async fn a_lock_on_the_same_key_is_reported_whichever_call_is_first() {
    logs::capture();
    on_each_database(async |bank, fleet| {
        let names =
            [["a", "b", "c", "d", "e"], ["f", "g", "h", "i", "j"]][usize::from(bank.is_postgres)];
        let lock = |name| bank.locks.lock("account").name(name).ttl(TTL).wait(TTL);
        let assert_reported = |name| {
            let lines = logged(&format!("name={name:?} payment="));
            let is_advice =
                |line: &str| line.starts_with(SHARED_KEY) && line.contains(r#"payment="pay""#);
            assert_matches!(&*lines, [line] if is_advice(line));
        };

        let lease = lock(names[0]).acquire().await.unwrap();
        unused(bank.clone(), 1, nothing()).await.unwrap();
        unused(bank.clone(), 2, nothing()).await.unwrap();
        assert_reported(names[0]);

        // This call gets its turn from the first one, while the payment is running.
        let mut queued = lock(names[1]).acquire().boxed();
        assert!((&mut queued).now_or_never().is_none());
        let running = Running::start(|work| unused(bank.clone(), 3, work)).await;
        lease.release().await.unwrap();
        queued.await.unwrap().release().await.unwrap();
        assert_reported(names[1]);

        lock(names[2]).run(|_| async {}).await.unwrap();
        assert_reported(names[2]);
        running.finish().await.unwrap();

        // This call has got its turn from another one, before the payment starts.
        let lease = lock(names[0]).acquire().await.unwrap();
        let mut queued = lock(names[4]).acquire().boxed();
        assert!((&mut queued).now_or_never().is_none());
        lease.release().await.unwrap();
        let lease = queued.await.unwrap();
        unused(bank.clone(), 5, nothing()).await.unwrap();
        assert_reported(names[4]);
        lease.release().await.unwrap();

        // This call is still waiting for another replica.
        let replica = fleet.patient_manager().await;
        let _held = replica
            .lock("account")
            .ttl(TTL)
            .wait(TTL)
            .acquire()
            .await
            .unwrap();
        let mut waiting = lock(names[3]).acquire().boxed();
        assert!((&mut waiting).now_or_never().is_none());
        unused(bank.clone(), 4, nothing()).await.unwrap();
        assert_reported(names[3]);
    })
    .await;
}

#[tokio::test]
async fn a_transaction_on_the_same_key_is_reported_only_if_it_locks_no_rows() {
    logs::capture();
    on_each_database(async |bank, fleet| {
        let before = logged(SHARED_KEY);
        let running = Running::start(|work| unused(bank.clone(), 1, work)).await;
        let waiting = tokio::spawn(required(bank.clone(), 2, nothing()));
        eventually(DEADLINE, "it has its lock", || {
            fleet.nodes_with("account") >= 2
        })
        .await;
        bank.locks
            .lock("other key")
            .run(|_| async {})
            .await
            .unwrap();
        let queued = bank.queue(3);
        running.finish().await.unwrap();
        queued.await.unwrap();
        waiting.await.unwrap().unwrap();
        assert_eq!(logged(SHARED_KEY), before);

        let running = Running::start(|work| unused(bank.clone(), 4, work)).await;
        let lock = bank.locks.lock("account").name("plain").wait(TTL);
        let plain = lock.transaction(bank.db.clone());
        let mut waiting = plain
            .run(|_, _| Box::pin(async { Ok::<_, ()>(()) }))
            .boxed();
        assert!((&mut waiting).now_or_never().is_none());
        assert!(logged(SHARED_KEY).concat().contains("plain"));
        running.finish().await.unwrap();
    })
    .await;
}

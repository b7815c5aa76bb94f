//! `keys` with `remember`.

use std::assert_matches;

use super::*;

#[tokio::test]
async fn the_first_key_as_written_has_the_receipt() {
    let (postgres, db) = start().await;
    alone().scope(pay(db.clone(), 1, 500)).await.unwrap();
    let with_receipt = "SELECT encode(key, 'escape') FROM lock_claims_v1 WHERE receipt IS NOT NULL";
    assert_eq!(postgres.query(with_receipt), "pay:1");
    let wrong_order = async |payment: &str| {
        let lock = alone()
            .lock_all(["account", payment])
            .ttl(TTL)
            .remember(HOUR)
            .request(payment);
        lock.transaction(&db)
            .run(|_, _| Box::pin(async { Ok::<_, ()>(()) }))
            .await
    };
    wrong_order("pay:2").await.unwrap().unwrap();
    assert_matches!(wrong_order("pay:3").await, Err(LockError::Conflict { .. }));
}

#[tokio::test]
async fn a_result_in_redis_answers_only_its_own_payment() {
    let ((postgres, db), fleet) = (start().await, Fleet::start(1));
    let locks = fleet.patient_manager().await;
    for key in ["pay:0", "account"] {
        let before = locks.lock(key).ttl(TTL).remember(HOUR);
        before
            .run(|_| async { Ok::<_, ()>(77) })
            .await
            .unwrap()
            .unwrap();
    }
    let calls = [0, 1, 0, 2].map(|payment| pay(db.clone(), payment, 500));
    assert_eq!(
        locks.scope(try_join_all(calls)).await.unwrap(),
        [77, 0, 77, 1]
    );
    assert_eq!(rows(&postgres), "2");
}

#[tokio::test]
async fn callers_keep_their_order_while_another_process_has_the_account() {
    let ((_postgres, db), fleet) = (start().await, Fleet::start(1));
    let (locks, other) = (fleet.patient_manager().await, fleet.patient_manager().await);
    // One name comes before that of the account, and one after it.
    for first in ["a", "pay"] {
        let held = other
            .lock("account")
            .ttl(TTL)
            .wait(HOUR)
            .acquire()
            .await
            .unwrap();
        fleet.servers()[0].reset_command_stats();
        let calls = (0..20).map(|payment| {
            let lock = locks.lock_all([format!("{first}:{payment}"), "account".to_owned()]);
            let lock = lock.ttl(TTL).wait(HOUR).remember(HOUR).request(&payment);
            lock.transaction(&db)
                .run(move |tx, _| Box::pin(book(tx, first, "")))
        });
        let (paid, ()) = tokio::join!(try_join_all(calls), async {
            let asked = || fleet.servers()[0].command_stats().get("pttl").copied() >= Some(3);
            eventually(DEADLINE, "the first caller asks again and again", asked).await;
            drop(held);
        });
        let order = paid.unwrap().into_iter().map(|paid| paid.unwrap().value);
        assert_eq!(
            order.collect::<Vec<_>>(),
            (0..20).collect::<Vec<_>>(),
            "{first}"
        );
    }
}

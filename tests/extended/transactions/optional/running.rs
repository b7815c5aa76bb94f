//! What stops a running body, and what it keeps from other callers.

use std::assert_matches;

use super::*;

#[tokio::test]
async fn the_body_continues_if_its_lock_in_redis_is_taken_or_expires() {
    let ((_postgres, db), fleet) = (start().await, Fleet::start(1));
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    let open = Open::begin(account(&locks, 3 * SECOND), &db).await;
    let faults: [&dyn Fn(); 2] = [
        &|| server.command(&["SET", "account", "forced:other", "EX", "60"]),
        &|| server.kill(),
    ];
    for fault in faults {
        fault();
        lock_tests::stays(4 * SECOND, "the body runs", || !open.call.is_finished()).await;
    }
    assert_eq!(open.finish().await.unwrap(), 0);
}

#[tokio::test]
async fn max_hold_an_operator_and_a_shutdown_still_stop_it() {
    let ((postgres, db), ttl) = (start().await, 3 * SECOND);
    for (way, reason) in [
        ("max_hold", "max_hold"),
        ("force", "operator"),
        ("shutdown", "shut down"),
    ] {
        let locks = if way == "force" {
            alone()
        } else {
            LockManager::unavailable()
        };
        let most = if way == "max_hold" { ttl } else { HOUR };
        let open = Open::begin(account(&locks, ttl).wait(HOUR).max_hold(most), &db).await;
        match way {
            "force" => drop(locks.force_release("account").await),
            "shutdown" => assert_eq!(locks.shutdown(Duration::ZERO).await.stopped, 1),
            _ => {}
        }
        let error = lock_error(open.call.await.unwrap());
        assert!(error.to_string().contains(reason), "{error}");
    }
    assert_eq!(rows(&postgres), "0");
}

#[tokio::test]
async fn a_shutdown_waits_for_a_body_without_redis() {
    let ((_postgres, db), locks) = (start().await, LockManager::unavailable());
    let open = Open::begin(account(&locks, TTL), &db).await;
    let (report, booked) = tokio::join!(locks.shutdown(HOUR), open.finish());
    assert_eq!((report.stopped, report.left, booked.unwrap()), (0, 0, 0));
}

#[tokio::test]
async fn a_caller_that_needs_redis_gets_no_lock_from_one_that_had_none() {
    let ((postgres, db), fleet) = (start().await, Fleet::start(1));
    let locks = fleet.patient_manager().await;
    fleet.servers()[0].kill();
    for _ in 0..10 {
        let plain = locks.lock("account").ttl(TTL).wait(SECOND / 10);
        let (booked, plain) =
            tokio::join!(deposit(account(&locks, TTL), &db), plain.run(|_| async {}));
        booked.unwrap();
        plain.unwrap_err();
    }
    assert_eq!(rows(&postgres), "10");
}

#[tokio::test]
async fn a_caller_that_waits_for_redis_lets_it_pass() {
    let ((_postgres, db), fleet) = (start().await, Fleet::start(1));
    let locks = fleet.patient_manager().await;
    fleet.servers()[0].kill();
    tokio::select! {
        biased;
        ended = locks.lock("account").ttl(TTL).wait_forever().acquire() => panic!("{ended:?}"),
        booked = deposit(account(&locks, TTL).wait(DEADLINE), &db) => assert_eq!(booked.unwrap(), 0),
    }
}

#[tokio::test]
async fn max_hold_begins_after_the_wait_for_the_rows() {
    let ((_postgres, db), ttl) = (start().await, 4 * SECOND);
    let open = Open::begin(account(&alone(), TTL), &db).await;
    let (lock, db) = (account(&alone(), ttl).wait(HOUR).max_hold(ttl), db.clone());
    let waiting = tokio::spawn(async move { deposit(lock, &db).await });
    lock_tests::stays(ttl + SECOND, "it waits", || !waiting.is_finished()).await;
    open.finish().await.unwrap();
    assert_eq!(waiting.await.unwrap().unwrap(), 1);
}

#[tokio::test]
async fn a_replay_leaves_the_mark_of_its_second_key() {
    let (db, locks) = (sqlite().await, alone());
    let pay = locks.lock("pay").ttl(TTL).remember(HOUR);
    let failed =
        pay.run(|lease| async move { lease.point_of_no_return().await.err().map(drop).ok_or(()) });
    failed.await.unwrap().unwrap_err();
    for _ in 0..2 {
        let lock = locks.lock_all(["refund", "pay"]).ttl(TTL).fenced(true);
        let lock = lock.remember(HOUR).request(&1).transaction(&db);
        lock.run(|_, _| Box::pin(async { Ok::<_, ()>(()) }))
            .await
            .unwrap()
            .unwrap();
    }
    assert!(locks.inspect("pay").await.unwrap().doubt.is_some());
}

#[tokio::test]
async fn the_database_ends_a_pause_after_the_ttl_and_the_error_says_so() {
    let (postgres, db) = start().await;
    let ((began, has_begun), (end, may_end)) = (oneshot::channel(), oneshot::channel());
    let frozen = account(&alone(), 2 * SECOND).transaction(&db).run(|tx, _| {
        Box::pin(async move {
            book(tx, "account", "frozen").await?;
            began.send(()).unwrap();
            may_end
                .await
                .map_err(|_| Error::Sql(sqlx::Error::PoolClosed))
        })
    });
    let (frozen, ()) = tokio::join!(frozen, async {
        has_begun.await.unwrap();
        deposit(account(&alone(), TTL).wait(HOUR), &db)
            .await
            .unwrap();
        end.send(()).unwrap();
    });
    let error = frozen.unwrap_err();
    assert_matches!(error, LockError::RolledBack { .. });
    assert!(
        error
            .to_string()
            .contains("must not pause for longer than its ttl of 2s"),
        "{error}"
    );
    assert_eq!(
        postgres.query("SELECT count(*), max(payment) FROM ledger"),
        "1|"
    );
}

/// If the user's own `lock_timeout` were restored after the first row, the claim would wait for the second one without a limit.
#[tokio::test]
async fn each_row_of_a_claim_has_the_short_wait() {
    let (_postgres, db) = start().await;
    let open = Open::begin(account(&alone(), TTL), &db).await;
    let lock = alone()
        .lock_all(["a", "account"])
        .ttl(TTL)
        .redis_is_optional();
    assert!(lock_error(deposit(lock, &db).await).is_busy());
    open.finish().await.unwrap();
}

#[tokio::test]
async fn a_cancelled_call_keeps_no_row_and_no_connection() {
    let ((postgres, other), locks) = (start().await, LockManager::unavailable());
    let db = connect(&postgres.url(), 1).await;
    for polls in 0..30 {
        let _ = dropped_after(polls, deposit(account(&locks, TTL).wait(HOUR), &db)).await;
        for db in [&other, &db] {
            deposit(account(&alone(), TTL).wait(DEADLINE), db)
                .await
                .unwrap();
        }
    }
    let has_read_all = "SELECT count(*) = count(DISTINCT rows_before) FROM ledger";
    assert_eq!(postgres.query(has_read_all), "t");
}

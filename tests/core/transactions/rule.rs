//! Each caller has its own manager, so only the table keeps them apart.

use super::*;
use futures_util::future::join_all;
use lock_runtime::distributed_lock;
use lock_runtime::transaction::Isolation;
use lock_tests::{DEADLINE, Fleet, logs};
use std::assert_matches;
use tokio::sync::{Barrier, oneshot};

async fn pay_at(
    locks: &LockManager,
    db: &PgPool,
    isolation: Option<Isolation>,
    payment: u32,
) -> Result<i64, Error> {
    let account = format!("account:{}", payment % 2);
    let outer = locks.lock(&account).ttl(TTL);
    let paid = outer.run(|_| {
        let lock = locks
            .lock(format!("pay:{payment}"))
            .ttl(TTL)
            .remember(HOUR)
            .transaction(db);
        let lock = isolation.into_iter().fold(
            lock,
            lock_runtime::transaction::TransactionRequest::isolation,
        );
        lock.run(move |tx, _| {
            Box::pin(async move { book(tx, &account, &payment.to_string()).await })
        })
    });
    Ok(paid.await???.value)
}

#[tokio::test]
async fn eight_callers_commit_nothing_twice_and_read_no_old_rows() {
    let (postgres, db) = start().await;
    for isolation in [
        None,
        Some(Isolation::RepeatableRead),
        Some(Isolation::Serializable),
    ] {
        postgres.query("TRUNCATE ledger, lock_claims_v1");
        let caller = async |_| {
            let (locks, mut answers) = (alone(), Vec::new());
            let mut pause = 1;
            while answers.len() < 12 {
                match pay_at(&locks, &db, isolation, answers.len().try_into().unwrap()).await {
                    Ok(answer) => {
                        answers.push(answer);
                        pause = 1;
                    }
                    Err(
                        Error::Lock(LockError::Lost { .. } | LockError::RolledBack { .. })
                        | Error::Sql(sqlx::Error::Database(_)),
                    ) => {
                        // Without a lock, the callers displace each other until one has time for its commit.
                        pause = (pause * 2).min(2000);
                        tokio::time::sleep(Duration::from_millis(fastrand::u64(..pause))).await;
                    }
                    Err(error) => panic!("{error}"),
                }
            }
            answers
        };
        let answers = join_all((0..8).map(caller)).await;
        assert!(answers.iter().all(|own| *own == answers[0]), "{answers:?}");
        let counts = "SELECT count(*), count(DISTINCT payment), count(DISTINCT (account, rows_before)) FROM ledger";
        assert_eq!(postgres.query(counts), "12|12|12");
    }
}

/// `meanwhile` runs between the work and the commit.
#[distributed_lock(key = "pay:{payment}", ttl = "30s", database = db, transaction = tx)]
#[distributed_lock(key = "account", ttl = "30s")]
async fn pay_with(
    db: &PgPool,
    payment: &str,
    meanwhile: impl Future<Output = ()>,
) -> Result<i64, Error> {
    let before = book(tx, "account", payment).await?;
    meanwhile.await;
    Ok(before)
}

/// Runs a call, and does this between its work and its commit.
async fn interrupted(db: &PgPool, interruption: impl Future<Output = ()>) -> Result<i64, Error> {
    let ((reached, has_reached), (go, may_go)) = (oneshot::channel(), oneshot::channel());
    let first = alone().scope(pay_with(db, "first", async {
        reached.send(()).unwrap();
        may_go.await.unwrap();
    }));
    let other = async {
        has_reached.await.unwrap();
        interruption.await;
        go.send(()).unwrap();
    };
    tokio::join!(first, other).0
}

#[tokio::test]
async fn a_later_claim_of_the_key_or_of_an_enclosing_lock_rolls_back() {
    let (postgres, db) = start().await;
    for (payment, expected) in [("first", "1"), ("second", "2")] {
        let later = async {
            alone()
                .scope(pay_with(&db, payment, async {}))
                .await
                .unwrap();
        };
        let error = lock_error(interrupted(&db, later).await);
        assert_matches!(error, LockError::Lost { .. });
        assert_eq!(rows(&postgres), expected);
    }
}

#[tokio::test]
async fn a_missing_row_is_not_ours() {
    let (postgres, db) = start().await;
    let delete = async { drop(postgres.query("DELETE FROM lock_claims_v1")) };
    let error = lock_error(interrupted(&db, delete).await);
    assert_matches!(error, LockError::Lost { .. });
    assert_eq!(rows(&postgres), "0");
}

/// A check by `SELECT` would still see the old owner.
#[tokio::test]
async fn the_check_waits_for_a_claim_that_has_begun() {
    let (postgres, db) = start().await;
    let (send, claim) = oneshot::channel();
    let begin_claim = async {
        let mut claim = db.begin().await.unwrap();
        let update =
            sqlx::query("UPDATE lock_claims_v1 SET owner = 'other' WHERE key = 'pay:first'");
        update.execute(&mut *claim).await.unwrap();
        send.send(claim).unwrap();
    };
    let end_claim = async {
        let claim = claim.await.unwrap();
        until(&postgres, WAITING, "1").await;
        claim.commit().await.unwrap();
    };
    let error = lock_error(tokio::join!(interrupted(&db, begin_claim), end_claim).0);
    assert_matches!(error, LockError::Lost { .. });
    assert_eq!(rows(&postgres), "0");
}

#[tokio::test]
async fn a_leader_commits_nothing_after_the_claim_of_the_next_one() {
    #[distributed_lock(key = "item:{item}", ttl = "30s", database = db, transaction = tx)]
    async fn relay(db: &PgPool, item: &str, turn: &Barrier) -> Result<(), Error> {
        book(tx, "outbox", item).await?;
        turn.wait().await;
        turn.wait().await;
        Ok(())
    }
    let (postgres, db) = start().await;
    let (slow, fast) = (Barrier::new(2), Barrier::new(1));
    let lead = async |item, turn| {
        let leader = alone().lead("leader").ttl(TTL);
        leader.run(|_| relay(&db, item, turn)).await.unwrap()
    };
    let next = async {
        slow.wait().await;
        lead("second", &fast).await.unwrap();
        slow.wait().await;
    };
    let error = lock_error(tokio::join!(lead("first", &slow), next).0);
    assert_matches!(error, LockError::Lost { .. });
    assert_eq!(postgres.query("SELECT payment FROM ledger"), "second");
}

#[distributed_lock(key = "pay:{key}", ttl = "30s", wait = "1m", remember = "1h", request = &cents, database = db, transaction = tx, on_replay = |(rows, _)| (rows, true), name = "pay")]
async fn pay(db: PgPool, key: u32, cents: u32) -> Result<(i64, bool), Error> {
    Ok((book(tx, "account", &key.to_string()).await?, false))
}

/// A receipt that was read before the claim would be missing.
#[tokio::test]
async fn a_claim_waits_for_a_commit_that_has_begun_and_gets_its_receipt() {
    let (postgres, db) = start().await;
    let gate = hold_commits(&postgres, &db).await;
    let mut calls = Vec::new();
    for waiting in ["1", "2"] {
        calls.push(tokio::spawn(alone().scope(pay(db.clone(), 1, 500))));
        until(&postgres, WAITING, waiting).await;
    }
    gate.commit().await.unwrap();
    let answers = join_all(calls)
        .await
        .into_iter()
        .map(|call| call.unwrap().unwrap());
    assert_eq!(answers.collect::<Vec<_>>(), [(0, false), (0, true)]);
    assert_eq!(rows(&postgres), "1");
}

#[tokio::test]
async fn a_result_is_only_in_the_table_and_lasts_for_its_time() {
    let ((postgres, db), fleet) = (start().await, Fleet::start(1));
    let locks = fleet.patient_manager().await;
    let call = |cents| locks.scope(pay(db.clone(), 1, cents));
    assert_eq!(call(500).await.unwrap(), (0, false));
    assert_eq!(fleet.servers()[0].keys("*lock-result"), [""; 0]);
    let receipt =
        postgres.query("SELECT encode(receipt, 'escape') FROM lock_claims_v1 WHERE key = 'pay:1'");
    assert!(
        receipt.starts_with("1 result ") && receipt.ends_with(" [0,false]"),
        "{receipt}"
    );
    fleet.servers()[0].flush();
    locks.scope(pay_with(&db, "1", async {})).await.unwrap();
    assert_eq!(call(500).await.unwrap(), (0, true));
    assert_matches!(lock_error(call(900).await), LockError::Conflict { .. });
    postgres.query("UPDATE lock_claims_v1 SET receipt_ends_ms = receipt_ends_ms - 3600000");
    assert_eq!(call(900).await.unwrap(), (2, false));
}

#[tokio::test]
async fn a_result_that_redis_has_is_still_returned() {
    let ((postgres, db), locks) = (start().await, alone());
    let before = locks.lock("pay:1").ttl(TTL).remember(HOUR);
    before
        .run(|_| async { Ok::<_, ()>((7, false)) })
        .await
        .unwrap()
        .unwrap();
    assert_eq!(locks.scope(pay(db, 1, 500)).await.unwrap(), (7, true));
    assert_eq!(rows(&postgres), "0");
}

#[tokio::test]
async fn a_tick_commits_once_even_if_redis_has_no_record() {
    #[distributed_lock(key = "job", ttl = "30s", max_hold = "30d", tick = tick, database = db, transaction = tx, isolation = serializable, name = "job")]
    async fn job(db: &PgPool, tick: u32) -> Result<(), Error> {
        let level: String = sqlx::query_scalar("SHOW transaction_isolation")
            .fetch_one(&mut *tx)
            .await?;
        assert_eq!(level, "serializable");
        book(tx, "job", "").await.map(drop)
    }
    logs::capture();
    let (postgres, db) = start().await;
    for (tick, expected) in [(2, "1"), (2, "1"), (1, "1"), (3, "2")] {
        let locks = alone();
        locks.scope(job(&db, tick)).await.unwrap();
        assert_eq!(rows(&postgres), expected);
        assert!(locks.inspect("job").await.unwrap().last_run.is_some());
    }
    assert!(logs::captured().contains("the database has an idempotency record"));
}

#[tokio::test]
async fn callers_delete_expired_rows() {
    let ((postgres, db), locks) = (start().await, alone());
    postgres.query("INSERT INTO lock_claims_v1 (key, owner) SELECT ('old' || n)::bytea, '' FROM generate_series(1, 500) n");
    // So many keys always cause two sweeps.
    let lock = locks
        .lock_all((0..128).map(|key| key.to_string()))
        .ttl(TTL)
        .transaction(&db);
    lock.run(|_, _| Box::pin(async { Ok::<_, ()>(()) }))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(postgres.query("SELECT count(*) FROM lock_claims_v1"), "128");
}

#[tokio::test]
async fn a_due_time_commits_once_under_repeat() {
    #[distributed_lock(key = "job", ttl = "30s", cron = "@daily", database = db, transaction = tx, max_hold = "30d", name = "job")]
    async fn job(db: PgPool) -> Result<(), Error> {
        book(tx, "job", "").await.map(drop)
    }
    let (postgres, db) = start().await;
    for _ in 0..2 {
        let (locks, db) = (
            LockManager::in_memory_at(std::time::UNIX_EPOCH + 24_000 * HOUR),
            db.clone(),
        );
        let repeating = tokio::spawn(locks.repeat(move || job(db.clone())));
        lock_tests::eventually_async(DEADLINE, "the job is done", || async {
            locks.inspect("job").await.unwrap().last_run.is_some()
        })
        .await;
        repeating.abort();
        assert_eq!(rows(&postgres), "1");
    }
}

#[tokio::test]
async fn a_commit_ends_the_doubt_and_a_rollback_leaves_it() {
    #[distributed_lock(key = "pay:{key}", ttl = "30s", remember = "1h", request = (), lease = lease, database = db, transaction = tx, name = "pay")]
    async fn charge(db: PgPool, key: u32, can_book: bool) -> Result<i64, Error> {
        lease.point_of_no_return().await?;
        let booked = book(tx, "account", "").await?;
        Ok(can_book.then_some(booked).ok_or(sqlx::Error::RowNotFound)?)
    }
    let ((postgres, db), locks) = (start().await, alone());
    let call = |key, can_book| locks.scope(charge(db.clone(), key, can_book));
    for _ in 0..2 {
        assert_eq!(call(1, true).await.unwrap(), 0);
        assert_eq!(locks.inspect("pay:1").await.unwrap().doubt, None);
    }
    assert_matches!(call(2, false).await, Err(Error::Sql(_)));
    assert_matches!(lock_error(call(2, true).await), LockError::InDoubt { .. });
    assert_eq!(rows(&postgres), "1");
}

/// Both bodies are open at the same time, so a claim of the permit's key would roll one back.
#[tokio::test]
async fn permits_work_around_and_inside_a_transaction() {
    #[distributed_lock(key = "pay:{key}", ttl = "30s", database = db, transaction = tx)]
    #[distributed_lock(key = "outer", ttl = "30s", permits = 2)]
    async fn pay(db: &PgPool, key: u32, both: &Barrier) -> Result<i64, Error> {
        call_provider(both).await?;
        book(tx, "account", "").await
    }
    #[distributed_lock(key = "provider", ttl = "30s", permits = 2)]
    async fn call_provider(both: &Barrier) -> Result<(), LockError> {
        both.wait().await;
        Ok(())
    }
    let ((postgres, db), locks, both) = (start().await, alone(), Barrier::new(2));
    let calls = join_all((0..2).map(|key| pay(&db, key, &both)));
    assert!(locks.scope(calls).await.iter().all(Result::is_ok));
    assert_eq!(rows(&postgres), "2");
    let lock = locks.lock("k").ttl(TTL).permits(2).transaction(&db);
    let refused = lock.run(|_, _| Box::pin(async { Ok::<_, ()>(()) })).await;
    assert_matches!(refused, Err(LockError::InvalidCall { .. }));
}

#[tokio::test]
async fn a_release_in_the_background_still_follows_the_commit() {
    #[distributed_lock(key = "account", ttl = "30s", release = background, database = db, transaction = tx)]
    async fn deposit(db: &PgPool) -> Result<i64, Error> {
        book(tx, "account", "").await
    }
    let ((postgres, db), fleet) = (start().await, Fleet::start(1));
    let locks = fleet.patient_manager().await;
    for before in 0..3 {
        assert_eq!(locks.scope(deposit(&db)).await.unwrap(), before);
        assert_eq!(rows(&postgres), (before + 1).to_string());
    }
}

/// Both transactions claim the leader's row, so the second would displace the first.
#[tokio::test]
async fn transactions_take_turns_under_their_outermost_lock() {
    let ((postgres, db), locks) = (start().await, alone());
    let book_alone = async |id: u8| {
        let invoice = locks.lock(format!("invoice:{id}")).ttl(TTL).wait(TTL);
        let watched = db.clone();
        let booked = invoice.transaction(&db).run(move |tx, _| {
            Box::pin(async move {
                let owner = "SELECT owner FROM lock_claims_v1 WHERE key = 'leader'";
                let owner = || sqlx::query_scalar::<_, Vec<u8>>(owner).fetch_one(&watched);
                let own = owner().await?;
                for _ in 0..20 {
                    assert_eq!(owner().await?, own, "another transaction has begun");
                }
                book(tx, "account", "").await
            })
        });
        booked.await.unwrap().unwrap();
    };
    let tenant = |id| {
        let lock = locks.lock(format!("tenant:{id}")).ttl(TTL);
        lock.run(move |_| book_alone(id))
    };

    let leader = locks.lock("leader").ttl(TTL);
    let both = leader.run(async |_| tokio::try_join!(tenant(1), tenant(2)));
    both.await.unwrap().unwrap();
    assert_eq!(rows(&postgres), "2");
}

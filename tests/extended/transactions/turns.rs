//! The transactions under one lock take turns.

use super::*;
use futures_util::future::join_all;
use lock_runtime::distributed_lock;
use lock_runtime::transaction::{Database, DatabaseError};
use lock_tests::{DEADLINE, Fleet, Mode, eventually, logs};
use std::assert_matches;
use std::pin::pin;
use tokio::sync::Notify;

#[distributed_lock(key = "account:{account}", ttl = "30s", wait = "1m", database = db, transaction = tx)]
async fn single(db: &PgPool, account: u32) -> Result<i64, Error> {
    book(tx, "all", "").await
}

#[distributed_lock(key = "pay:{account}", ttl = "30s", wait = "1m", database = db, transaction = tx)]
#[distributed_lock(key = "account:{account}", ttl = "30s", wait = "1m")]
async fn stacked(db: &PgPool, account: u32) -> Result<i64, Error> {
    book(tx, "all", "").await
}

#[distributed_lock(key = "slow", ttl = "30s", database = db, transaction = _tx)]
async fn slow(db: &PgPool, begun: &Notify, go: &Notify) -> Result<(), Error> {
    begun.notify_one();
    go.notified().await;
    Ok(())
}

/// Runs `meanwhile` while the call waits. Returns the outcome of the call.
async fn waiting<T: std::fmt::Debug>(
    call: impl Future<Output = T>,
    meanwhile: impl Future<Output = ()>,
) -> T {
    let mut call = pin!(call);
    // Nodes in memory answer at once, so these polls take the call as far as it gets.
    assert!(lock_tests::dropped_after(1, &mut call).await.is_none());
    tokio::join!(call, meanwhile).0
}

#[tokio::test]
async fn each_transaction_sees_the_earlier_ones() {
    let ((postgres, db), locks) = (start().await, alone());
    let all = |_| async {
        let singles = join_all((0..20).map(|call| single(&db, call % 3)));
        let stacks = join_all((0..20).map(|call| stacked(&db, call % 3)));
        let (singles, stacks) = tokio::join!(singles, stacks);
        singles
            .into_iter()
            .chain(stacks)
            .collect::<Result<Vec<_>, _>>()
    };
    let leader = locks.lock("leader").ttl(TTL).run(all);
    locks.scope(leader).await.unwrap().unwrap();
    let seen = postgres.query("SELECT count(DISTINCT rows_before) FROM ledger");
    assert_eq!(seen, "40");
}

async fn a_queued_call_keeps_no_lock(call: impl AsyncFn(&PgPool, u32) -> Result<i64, Error>) {
    let ((_postgres, db), locks) = (start().await, alone());
    let (begun, go) = (Notify::new(), Notify::new());
    let leader = locks.lock("leader").ttl(TTL).run(|_| async {
        let queued = async {
            begun.notified().await;
            let request = async {
                for key in ["account:1", "pay:1"] {
                    drop(locks.lock(key).ttl(TTL).acquire().await.unwrap());
                }
                go.notify_one();
            };
            waiting(call(&db, 1), request).await
        };
        tokio::try_join!(slow(&db, &begun, &go), queued)
    });
    locks.scope(leader).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_queued_transaction_keeps_no_lock() {
    a_queued_call_keeps_no_lock(single).await;
    a_queued_call_keeps_no_lock(stacked).await;
}

async fn a_call_waits_without_its_turn(
    call: impl AsyncFn(&PgPool, u32) -> Result<i64, Error>,
    busy: &str,
) {
    let ((_postgres, db), locks) = (start().await, alone());
    let held = locks.lock(busy).ttl(TTL).acquire().await.unwrap();
    let leader = locks.lock("leader").ttl(TTL).run(|_| {
        waiting(call(&db, 1), async {
            assert_eq!(call(&db, 2).await.unwrap(), 0);
            drop(held);
        })
    });
    assert_eq!(locks.scope(leader).await.unwrap().unwrap(), 1);
}

#[tokio::test]
async fn a_call_that_waits_for_a_lock_has_no_turn() {
    a_call_waits_without_its_turn(single, "account:1").await;
    a_call_waits_without_its_turn(stacked, "account:1").await;
    a_call_waits_without_its_turn(stacked, "pay:1").await;
}

/// It keeps a lock meanwhile, and must not lose each lock that it wins.
#[tokio::test]
async fn a_call_that_has_waited_for_its_lock_skips_the_queue() {
    async fn position(call: impl AsyncFn(&PgPool, u32) -> Result<i64, Error>, busy: &str) -> i64 {
        let ((_postgres, db), locks) = (start().await, alone());
        let held = locks.lock(busy).ttl(TTL).acquire().await.unwrap();
        let leader = locks.lock("leader").ttl(TTL).run(|_| {
            waiting(call(&db, 1), async {
                let queue = join_all((2..30).map(|account| single(&db, account)));
                waiting(queue, async { drop(held) }).await;
            })
        });
        locks.scope(leader).await.unwrap().unwrap()
    }
    // On a very slow machine, the first call can give its lock back. The second one keeps the lock of its other attribute.
    let positions = [
        position(single, "account:1").await,
        position(stacked, "pay:1").await,
    ];
    assert!(positions[0].min(positions[1]) < 10, "{positions:?}");
}

/// Nothing renews a lock while its call waits for the turn.
#[tokio::test]
async fn a_call_gives_its_lock_back_if_the_turn_does_not_come() {
    let ((_postgres, db), locks) = (start().await, alone());
    let (begun, go) = (Notify::new(), Notify::new());
    let account = || locks.lock("account:1").ttl(TTL).wait(DEADLINE).acquire();
    let held = account().await.unwrap();
    let leader = locks.lock("leader").ttl(TTL).run(|_| {
        waiting(single(&db, 1), async {
            let request = async {
                begun.notified().await;
                drop(held);
                drop(account().await.unwrap());
                go.notify_one();
            };
            tokio::join!(slow(&db, &begun, &go), request).0.unwrap();
        })
    });
    locks.scope(leader).await.unwrap().unwrap();
}

/// `buffer_unordered` leaves such futures, while the body of its loop runs.
#[tokio::test]
async fn a_transaction_that_is_not_polled_is_reported() {
    #[distributed_lock(key = "item", ttl = "1s", wait = wait, database = db, transaction = _tx)]
    async fn next(db: &PgPool, wait: Duration) -> Result<(), Error> {
        Ok(())
    }
    logs::capture();
    let ((_postgres, db), locks) = (start().await, alone());
    let (begun, go) = (Notify::new(), Notify::new());
    let batch = locks.lock("batch").name("batch").ttl(TTL).run(|_| async {
        let mut first = pin!(slow(&db, &begun, &go));
        tokio::select! {
            ended = &mut first => panic!("{ended:?}"),
            () = begun.notified() => {}
        }
        let error = lock_error(next(&db, Duration::ZERO).await);
        assert!(error.to_string().contains("under `batch`"), "{error}");
        let is_logged = || logs::captured().contains("buffer_unordered");
        tokio::select! {
            ended = next(&db, HOUR) => panic!("{ended:?}"),
            () = eventually(2 * DEADLINE, "the wait is logged", is_logged) => {}
        }
    });
    locks.scope(batch).await.unwrap();
}

/// A database that rejects each login after six seconds. It does no I/O, so a test can pause the clock.
struct SlowToReject;

impl Database for SlowToReject {
    type Session = <PgPool as Database>::Session;

    async fn connect(&self) -> Result<Self::Session, DatabaseError> {
        tokio::time::sleep(Duration::from_secs(6)).await;
        Err(DatabaseError::new(Some("28P01"), "it had its turn"))
    }
}

async fn slow_turn(locks: &LockManager, key: u32) -> LockError {
    let lock = locks.lock(key).ttl(Duration::from_secs(15));
    let call = lock.transaction(SlowToReject);
    let call = call.run(|_, _| Box::pin(async { Ok::<_, ()>(()) }));
    call.await.unwrap_err()
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_outlasts_the_timeout_gets_all_its_turns_and_is_logged() {
    logs::capture();
    let locks = alone();
    let batch = |_| join_all((0..10).map(|key| slow_turn(&locks, key)));
    for error in locks.lock("leader").run(batch).await.unwrap() {
        assert!(error.to_string().contains("it had its turn"), "{error}");
    }
    assert!(logs::captured().contains("still waiting for other transactions"));
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_shutdown_ends_the_wait_for_a_turn() {
    let locks = alone();
    let leader = locks.lock("leader").on_lost(lock_runtime::OnLost::Continue);
    let ended = leader.run(async |_| {
        let mut unpolled = pin!(slow_turn(&locks, 1));
        assert!(lock_tests::dropped_after(1, &mut unpolled).await.is_none());
        // The shutdown continues after its first poll.
        let shutdown = async {
            lock_tests::dropped_after(1, locks.shutdown(Duration::ZERO)).await;
        };
        waiting(slow_turn(&locks, 2), shutdown).await
    });
    let error = ended.await.unwrap();
    assert_matches!(error, LockError::ShuttingDown { .. });
}

#[tokio::test]
async fn a_transaction_waits_through_an_outage_of_its_own_lock() {
    let ((postgres, db), fleet) = (start().await, Fleet::start(1).behind_proxies());
    let inner = fleet.patient_manager().await;
    fleet.proxies()[0].set(Mode::Refuse);

    let call = async |_| {
        let mut call = pin!(inner.scope(single(&db, 1)));
        let early = tokio::time::timeout(Duration::from_millis(300), &mut call);
        early.await.expect_err("it waits");
        fleet.proxies()[0].set(Mode::Pass);
        call.await
    };
    alone().lock("leader").run(call).await.unwrap().unwrap();
    assert_eq!(rows(&postgres), "1");
}

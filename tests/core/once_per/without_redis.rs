//! `redis = unused`, beside real Redis servers. Each test runs on PostgreSQL and on SQLite.

mod shared_key;
mod shutdown;

use super::*;
use futures_util::FutureExt;
use lock_tests::{DEADLINE, Fleet, eventually, logs};
use std::assert_matches;
use std::future::pending;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

const SECOND: Duration = Duration::from_secs(1);

type Paid = Result<u64, Error>;

/// What a body does after its write.
type Work = BoxFuture<'static, Result<(), Error>>;

#[derive(Clone)]
struct Bank {
    db: AnyPool,
    locks: LockManager,
    is_postgres: bool,
    ttl: Duration,
    wait: Duration,
    max_hold: Duration,
}

/// Each function returns a random number, so two results are equal only if one is a replay.
macro_rules! payment {
    ($name:ident, $($redis:tt)*) => {
        #[distributed_lock(
            key = "account",
            once_per = "pay:{id}",
            name = "pay",
            ignore = [work],
            ttl = bank.ttl,
            wait = bank.wait,
            max_hold = bank.max_hold,
            manager = bank.locks,
            database = bank.db,
            transaction = tx,
            $($redis)*
        )]
        async fn $name(bank: Bank, id: u8, work: Work) -> Paid {
            sqlx::query("INSERT INTO ledger DEFAULT VALUES").execute(tx).await?;
            work.await?;
            Ok(fastrand::u64(..))
        }
    };
}

payment!(unused, redis = unused);
payment!(optional,);
payment!(required, redis = required);

fn nothing() -> Work {
    async { Ok(()) }.boxed()
}

/// A payment whose body has begun, and ends when this value is finished or dropped.
struct Running(JoinHandle<Paid>, oneshot::Sender<()>);

impl Running {
    async fn start<F>(call: impl FnOnce(Work) -> F) -> Self
    where
        F: Future<Output = Paid> + Send + 'static,
    {
        let ((signal, begun), (end, ended)) = (oneshot::channel(), oneshot::channel::<()>());
        let work = async {
            signal.send(()).unwrap();
            let _ = ended.await;
            Ok(())
        };
        let call = tokio::spawn(call(work.boxed()));
        begun.await.unwrap();
        Self(call, end)
    }

    async fn finish(self) -> Paid {
        drop(self.1);
        self.0.await.unwrap()
    }
}

impl Bank {
    async fn rows(&self) -> i64 {
        let count = sqlx::query_scalar("SELECT count(*) FROM ledger");
        count.fetch_one(&self.db).await.unwrap()
    }

    /// Starts a payment that has to wait in the local queue.
    fn queue(&self, id: u8) -> BoxFuture<'static, Paid> {
        let mut call = unused(self.clone(), id, nothing()).boxed();
        assert!((&mut call).now_or_never().is_none());
        call
    }
}

async fn on_each_database(test: impl AsyncFn(Bank, &Fleet)) {
    let (postgres, directory) = (Postgres::start(), tempfile::tempdir().unwrap());
    let sqlite = format!("sqlite://{}/db?mode=rwc", directory.path().display());
    for (url, is_postgres) in [(postgres.url(), true), (sqlite, false)] {
        let (db, fleet) = (any(&url).await, Fleet::start(3));
        let ledger = sqlx::query("CREATE TABLE ledger (entry bigint)");
        ledger.execute(&db).await.unwrap();
        let bank = Bank {
            db,
            locks: fleet.patient_manager().await,
            is_postgres,
            ttl: TTL,
            wait: TTL,
            max_hold: HOUR,
        };
        test(bank, &fleet).await;
    }
}

fn logged(text: &str) -> Vec<String> {
    let log = logs::captured();
    let lines = log.lines().filter(|line| line.contains(text));
    lines.map(String::from).collect()
}

#[tokio::test]
async fn short_long_waiting_and_replayed_calls_send_no_command() {
    on_each_database(async |mut bank, _| {
        // With several nodes, a manager is ready before it has finished connecting to the last one.
        let fleet = Fleet::start(1);
        let server = &fleet.servers()[0];
        bank.locks = fleet.patient_manager().await;
        lock_tests::cycle(&bank.locks, "first", TTL).await;
        server.reset_command_stats();

        // The long body outlasts a renewal, and in SQLite, which has no limit on pauses, its `ttl` too.
        let (ttl, time) = if bank.is_postgres {
            (7500, 2700)
        } else {
            (300, 500)
        };
        bank.ttl = Duration::from_millis(ttl);

        let long = Running::start(|work| unused(bank.clone(), 1, work)).await;
        let waiting = bank.queue(2);
        tokio::time::sleep(Duration::from_millis(time)).await;
        let first = long.finish().await.unwrap();
        waiting.await.unwrap();
        assert_eq!(unused(bank.clone(), 1, nothing()).await.unwrap(), first);
        assert_eq!(bank.locks.shutdown(DEADLINE).await.left, 0);

        assert_eq!(bank.rows().await, 2);
        let mut commands = server.command_stats();
        // An idle manager sends `INFO`, and this test the other one.
        commands.retain(|name, _| name != "info" && !name.starts_with("config"));
        assert_eq!(commands, BTreeMap::new());
    })
    .await;
}

#[tokio::test]
async fn a_frozen_redis_neither_delays_a_call_nor_is_logged() {
    logs::capture();
    on_each_database(async |bank, fleet| {
        for server in fleet.servers() {
            server.pause();
        }
        // This call keeps the key's turn in the ordinary queue, because it is never polled again.
        let mut stuck = optional(bank.clone(), 1, nothing()).boxed();
        assert!((&mut stuck).now_or_never().is_none());

        let paid = tokio::time::timeout(DEADLINE, unused(bank.clone(), 2, nothing()));
        paid.await.expect("it does not wait for Redis").unwrap();
    })
    .await;
    assert_eq!(logged("without Redis"), [""; 0]);
}

#[tokio::test]
async fn it_shares_its_rows_and_its_prefix_with_the_default() {
    on_each_database(async |mut bank, fleet| {
        let builder = lock_tests::patient_builder().node(fleet.servers()[0].url());
        bank.locks = builder.prefix("shop:").build().unwrap();
        let first = unused(bank.clone(), 1, nothing()).await.unwrap();
        assert_eq!(optional(bank.clone(), 1, nothing()).await.unwrap(), first);
        let second = optional(bank.clone(), 2, nothing()).await.unwrap();
        assert_eq!(unused(bank.clone(), 2, nothing()).await.unwrap(), second);

        let keys = sqlx::query_scalar("SELECT key FROM lock_claims_v1 WHERE expires_ms < (SELECT max(expires_ms) FROM lock_claims_v1) ORDER BY key");
        let keys: Vec<Vec<u8>> = keys.fetch_all(&bank.db).await.unwrap();
        let expected = b"shop:account shop:pay:1 shop:pay:2";
        assert_eq!(keys.join(&b' '), expected);
    })
    .await;
}

#[tokio::test]
async fn its_rows_exclude_the_default_and_another_replica() {
    type Call = fn(Bank, u8, Work) -> BoxFuture<'static, Paid>;

    let calls: [Call; 2] = [
        |bank, id, work| unused(bank, id, work).boxed(),
        |bank, id, work| optional(bank, id, work).boxed(),
    ];
    on_each_database(async |bank, fleet| {
        for (id, [holder, other]) in (1..).zip([[0, 0], [0, 1], [1, 0]]) {
            let mut replica = bank.clone();
            replica.locks = fleet.patient_manager().await;
            let running = Running::start(|work| calls[holder](bank.clone(), id, work)).await;

            // SQLite blocks until its own timeout, so only PostgreSQL shows that the call waits.
            let (signal, mut begun) = oneshot::channel();
            let work = async {
                signal.send(()).unwrap();
                Ok(())
            };
            if bank.is_postgres {
                let mut impatient = replica.clone();
                impatient.wait = Duration::ZERO;
                let error = lock_error(calls[other](impatient, 99, nothing()).await);
                assert!(error.is_busy(), "{error}");
            }
            let waiting = tokio::spawn(calls[other](replica, 10 + id, work.boxed()));
            lock_tests::stays(SECOND / 10, "it waits", || begun.try_recv().is_err()).await;

            running.finish().await.unwrap();
            waiting.await.unwrap().unwrap();
        }
        assert_eq!(bank.rows().await, 6);
    })
    .await;
}

#[tokio::test]
async fn it_waits_in_its_process_without_a_connection_until_wait_ends() {
    on_each_database(async |mut bank, _| {
        let running = Running::start(|work| unused(bank.clone(), 1, work)).await;
        bank.db = AnyPool::connect_lazy("sqlite:///missing/db").unwrap();
        bank.wait = SECOND / 10;

        let error = lock_error(unused(bank, 2, nothing()).await);
        let has_waited = matches!(error, LockError::Busy { elapsed, .. } if elapsed >= SECOND / 10);
        assert!(has_waited, "{error}");
        running.finish().await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn max_hold_and_a_lost_enclosing_lock_stop_it() {
    on_each_database(async |bank, _| {
        let mut limited = bank.clone();
        limited.ttl = if bank.is_postgres {
            3 * SECOND
        } else {
            SECOND / 10
        };
        let max_hold = limited.ttl + SECOND / 2;
        limited.max_hold = max_hold;
        let began = std::time::Instant::now();
        let error = lock_error(unused(limited, 1, pending().boxed()).await);
        assert!(error.to_string().contains("max_hold is over"), "{error}");
        assert!(began.elapsed() >= max_hold, "it has stopped after its ttl");

        let outer = bank.locks.lock("outer").ttl(TTL);
        let locks = bank.locks.clone();
        let ended = outer.run(|lease| {
            let lose = async move {
                assert!(locks.force_release("outer").await.unwrap().is_complete());
                assert!(lease.extend().await.is_err());
                pending().await
            };
            unused(bank.clone(), 2, lose.boxed())
        });
        let error = ended.await.unwrap_err();
        assert_matches!(error, LockError::Lost { .. });

        assert_eq!(bank.locks.shutdown(DEADLINE).await.stopped, 0);
        assert_eq!(bank.rows().await, 0);
    })
    .await;
}

#[tokio::test]
async fn a_long_pause_and_an_early_end_have_errors_that_do_not_name_another_value() {
    #[distributed_lock(once_per = "pay:{id}", name = "pay", ttl = "1s", redis = unused, database = db, transaction = _tx)]
    async fn pauses(db: &PgPool, id: u8) -> Result<(), Error> {
        tokio::time::sleep(SECOND * 3 / 2).await;
        Ok(())
    }
    #[distributed_lock(once_per = "pay:{id}", name = "pay", ttl = "30s", redis = unused, database = db, transaction = tx)]
    async fn commits(db: &PgPool, id: u8) -> Result<(), Error> {
        sqlx::query("COMMIT").execute(tx).await?;
        Ok(())
    }

    logs::capture();
    let (_postgres, db) = start().await;
    let error = lock_error(alone().scope(pauses(&db, 1)).await).to_string();
    let hint = "a helper queries the pool";
    assert!(error.contains(hint), "{error}");

    let error = lock_error(alone().scope(commits(&db, 2)).await);
    assert_matches!(error, LockError::Lost { .. });
    assert_eq!(logged("optional"), [""; 0]);
}

#[tokio::test]
async fn a_function_that_needs_redis_gets_its_own_lock_and_none_inside_it() {
    on_each_database(async |bank, fleet| {
        let lock = |key| bank.locks.lock(key).ttl(TTL).wait(TTL);
        let running = Running::start(|work| unused(bank.clone(), 1, work)).await;
        let queued = bank.queue(2);
        for _ in 0..2 {
            let lease = lock("account").acquire().await.unwrap();
            assert!(fleet.nodes_with("account") >= 2);
            lease.release().await.unwrap();
        }
        running.finish().await.unwrap();
        queued.await.unwrap();

        let inside = |key| lock(key).run(|_| async {}).map(|ran| Ok(ran?)).boxed();
        let error = lock_error(unused(bank.clone(), 3, inside("other")).await);
        assert_matches!(error, LockError::InvalidCall { .. });
        let error = lock_error(unused(bank.clone(), 3, inside("account")).await);
        assert_matches!(error, LockError::AlreadyHeld { .. });
    })
    .await;
}

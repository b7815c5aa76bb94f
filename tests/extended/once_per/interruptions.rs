//! The README's payment, the webhook and the transfer each commit once, whatever interrupts them, including a crash.

use crate::docs::transactions::calls::{pay, transfer, webhook};
use crate::docs::transactions::replica;
use crate::transactions::*;
use futures_util::future::join_all;
use lock_tests::{DEADLINE, Fleet, eventually_async};
use std::assert_matches;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, UnixStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

const BOOKS: &str = "SELECT (SELECT count(*) FROM debits), (SELECT paid FROM invoices), array_agg(cents ORDER BY id) FROM accounts";
const NOTHING: &str = "0|0|{100,100,100}";
const EACH_ONCE: &str = "1|5|{95,105,95}";

async fn shop() -> (Postgres, PgPool) {
    let (postgres, db) = start().await;
    for table in [
        // The printed unique constraints would hide a second commit.
        "invoice_payments (payment text, invoice bigint)",
        "transfer_requests (sender bigint, id text)",
        "debits (customer bigint, idempotency_key text)",
        "invoices AS SELECT 1::bigint AS id, 0::bigint AS paid",
        "accounts AS SELECT unnest(ARRAY[1, 2, 7])::bigint AS id, 100::bigint AS cents",
    ] {
        postgres.query(&format!("CREATE TABLE {table}"));
    }
    (postgres, db)
}

type Call = JoinHandle<anyhow::Result<()>>;

fn call_each(locks: &LockManager, db: &PgPool) -> [Call; 3] {
    [
        tokio::spawn(locks.scope(pay::call(db.clone()))),
        tokio::spawn(locks.scope(webhook::call(db.clone()))),
        tokio::spawn(locks.scope(transfer::call(db.clone()))),
    ]
}

/// Returns the errors.
async fn ended(calls: [Call; 3]) -> Vec<anyhow::Error> {
    let ended = join_all(calls).await.into_iter();
    ended.filter_map(|call| call.unwrap().err()).collect()
}

/// Each body will wait at its last statement, until the returned transaction ends. The transfer has then debited its sender.
async fn close_gate(db: &PgPool) -> sqlx::PgTransaction<'static> {
    let mut gate = db.begin().await.unwrap();
    let close = "LOCK invoices IN SHARE MODE; SELECT FROM accounts WHERE id IN (2, 7) FOR UPDATE";
    sqlx::raw_sql(close).execute(&mut *gate).await.unwrap();
    gate
}

async fn halfway(
    locks: &LockManager,
    postgres: &Postgres,
    db: &PgPool,
) -> ([Call; 3], sqlx::PgTransaction<'static>) {
    let gate = close_gate(db).await;
    let calls = call_each(locks, db);
    until(postgres, WAITING, "3").await;
    (calls, gate)
}

async fn retry(locks: &LockManager, postgres: &Postgres, db: &PgPool) {
    eventually_async(2 * DEADLINE, "the retries succeed", || async {
        let errors = ended(call_each(locks, db)).await;
        errors
            .first()
            .map_or(Ok(()), |error| Err(format!("{error:#}")))
    })
    .await;
    assert_eq!(postgres.query(BOOKS), EACH_ONCE);
}

#[tokio::test]
async fn refused_transfers_and_opposite_directions_keep_the_sum() {
    let (postgres, db) = shop().await;
    let send = |id, from, to, cents| alone().scope(transfer::send(db.clone(), id, from, to, cents));
    assert!(!send("too much", 1, 2, 101).await.unwrap());
    assert!(!send("unknown receiver", 1, 3, 5).await.unwrap());
    assert!(send("to itself", 1, 1, 5).await.unwrap());
    let other = send("to itself", 1, 2, 5).await.unwrap_err().downcast();
    assert_matches!(other, Ok(LockError::Conflict { .. }));
    let (there, back) = tokio::join!(send("a", 1, 2, 30), send("a", 2, 1, 10));
    assert!(there.unwrap() && back.unwrap());
    let balances = postgres.query("SELECT cents FROM accounts ORDER BY id");
    assert_eq!(balances, "80\n120\n100");
}

#[tokio::test]
async fn with_its_keys_in_the_wrong_order_a_second_transfer_is_a_conflict() {
    let (postgres, db) = shop().await;
    let send = |id| alone().scope(transfer::send(db.clone(), id, 1, 2, 5));
    assert!(send("january").await.unwrap());
    // Then the first result is under the key that each transfer looks at.
    postgres.query(
        "UPDATE lock_claims_v1 SET key = 'transfer:1:february' WHERE key = 'transfer:1:january'",
    );
    let second = send("february").await.unwrap_err().downcast();
    assert_matches!(second, Ok(LockError::Conflict { .. }));
}

#[tokio::test]
async fn a_hang_up_and_a_rollout_let_each_call_end() {
    let (fleet, (postgres, db)) = (Fleet::start(1), shop().await);
    let old = fleet.patient_manager().await;
    let (calls, gate) = halfway(&old, &postgres, &db).await;
    for call in calls {
        call.abort();
        assert!(call.await.unwrap_err().is_cancelled());
    }
    let (report, opened) = tokio::join!(biased; old.shutdown(DEADLINE), gate.rollback());
    opened.unwrap();
    assert_eq!((report.stopped, &*postgres.query(BOOKS)), (0, EACH_ONCE));
    retry(&fleet.patient_manager().await, &postgres, &db).await;
}

#[tokio::test]
async fn a_crash_of_the_database_commits_nothing_and_a_retry_commits_once() {
    let (fleet, (mut postgres, db)) = (Fleet::start(1), shop().await);
    let locks = fleet.patient_manager().await;
    let (calls, _gate) = halfway(&locks, &postgres, &db).await;
    postgres.crash();
    assert_eq!(ended(calls).await.len(), 3);
    assert_eq!(postgres.query(BOOKS), NOTHING);
    retry(&locks, &postgres, &db).await;
}

/// Opens a pool through a proxy. After a message on the returned channel, the connections stay open but pass no data.
async fn behind_proxy(postgres: &Postgres) -> (PgPool, watch::Sender<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!(
        "postgres://tests@{}/postgres",
        listener.local_addr().unwrap()
    );
    let (silence, silenced) = watch::channel(());
    let socket = postgres.socket();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = UnixStream::connect(&socket).await.unwrap();
            let mut silenced = silenced.clone();
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = silenced.changed() => std::future::pending().await,
                    _ = copy_bidirectional(&mut client, &mut server) => {}
                }
            });
        }
    });
    (connect(&url, 10).await, silence)
}

#[tokio::test]
async fn a_connection_that_goes_silent_frees_the_locks_and_a_retry_commits_once() {
    let (fleet, (postgres, db)) = (Fleet::start(1), shop().await);
    let (proxied, silence) = behind_proxy(&postgres).await;
    let gate = close_gate(&db).await;
    let locks = fleet.patient_manager().await;
    let calls = call_each(&locks, &proxied);
    until(&postgres, WAITING, "3").await;
    silence.send_replace(());
    gate.rollback().await.unwrap();
    let errors = tokio::time::timeout(4 * DEADLINE, ended(calls)).await;
    let errors = errors.expect("the calls end");
    let overdue = errors
        .iter()
        .filter(|it| it.to_string().contains("max_hold"));
    assert_eq!(overdue.count(), 3, "{errors:?}");
    assert_eq!(postgres.query(BOOKS), NOTHING);
    retry(&fleet.patient_manager().await, &postgres, &db).await;
}

#[tokio::test]
async fn a_killed_process_commits_nothing_and_a_retry_commits_once() {
    let (fleet, (postgres, db)) = (Fleet::start(1), shop().await);
    let gate = close_gate(&db).await;
    let mut killed = replica(&fleet, &postgres, &[]);
    until(&postgres, WAITING, "3").await;
    killed.kill();
    gate.rollback().await.unwrap();
    let open = "SELECT count(*) FROM pg_stat_activity WHERE backend_xid IS NOT NULL";
    until(&postgres, open, "0").await;
    assert_eq!(postgres.query(BOOKS), NOTHING);
    retry(&fleet.patient_manager().await, &postgres, &db).await;
    // The program makes the same calls as this test, so it gets their results.
    assert!(replica(&fleet, &postgres, &[]).finish().await.0.success());
    assert_eq!(postgres.query(BOOKS), EACH_ONCE);
}

#[tokio::test]
async fn calls_that_are_stopped_halfway_commit_nothing_and_a_retry_commits_once() {
    let (fleet, (postgres, db)) = (Fleet::start(1), shop().await);
    let old = fleet.patient_manager().await;
    let (calls, gate) = halfway(&old, &postgres, &db).await;
    assert_eq!(old.shutdown(Duration::ZERO).await.stopped, 3);
    let errors = ended(calls).await;
    let lost = errors
        .iter()
        .filter(|it| matches!(it.downcast_ref(), Some(LockError::Lost { .. })));
    assert_eq!(lost.count(), 3, "{errors:?}");
    gate.rollback().await.unwrap();
    assert_eq!(postgres.query(BOOKS), NOTHING);
    retry(&fleet.patient_manager().await, &postgres, &db).await;
}

#[tokio::test]
async fn only_the_webhook_commits_while_redis_is_down() {
    let (fleet, (postgres, db)) = (Fleet::start(1), shop().await);
    let (one, other) = (fleet.manager(), fleet.manager());
    fleet.servers()[0].kill();
    let (first, second) = tokio::join!(ended(call_each(&one, &db)), ended(call_each(&other, &db)));
    let is_outage =
        |it: &&anyhow::Error| matches!(it.downcast_ref(), Some(LockError::NoQuorum { .. }));
    assert_eq!(first.iter().chain(&second).filter(is_outage).count(), 4);
    assert_eq!(postgres.query(BOOKS), "0|5|{100,100,100}");
    retry(&alone(), &postgres, &db).await;
}

/// The enclosing lock outlasts the outage, because its `ttl` is long.
mod inside_another_feature_while_redis_goes_down {
    use super::*;
    use futures_util::future::BoxFuture;
    use lock_runtime::distributed_lock;

    type Work = BoxFuture<'static, anyhow::Result<()>>;

    #[distributed_lock(key = "lock", ttl = "60s")]
    async fn in_a_lock(work: Work) -> anyhow::Result<()> {
        work.await
    }

    #[distributed_lock(key = "finish", ttl = "60s", on_cancel = finish)]
    async fn in_a_body_that_finishes(work: Work) -> anyhow::Result<()> {
        work.await
    }

    #[distributed_lock(key = "job", ttl = "60s", every = "1h", max_hold = "30d", name = "job")]
    async fn in_a_job(work: Work) -> anyhow::Result<()> {
        work.await
    }

    #[tokio::test]
    async fn each_call_commits_once() {
        for feature in ["lock", "finish", "job", "leader"] {
            let (fleet, (postgres, db)) = (Fleet::start(1), shop().await);
            let locks = fleet.patient_manager().await;
            let work: Work = Box::pin(async move {
                for _ in 0..2 {
                    pay::call(db.clone()).await?;
                    transfer::call(db.clone()).await?;
                }
                fleet.servers()[0].kill();
                for _ in 0..2 {
                    webhook::call(db.clone()).await?;
                }
                Ok(())
            });
            let call = async {
                match feature {
                    "lock" => in_a_lock(work).await,
                    "finish" => in_a_body_that_finishes(work).await,
                    "job" => in_a_job(work).await,
                    _ => {
                        let mut work = Some(work);
                        let leader = locks.lead("leader").ttl(2 * TTL);
                        leader.run(|_| work.take().unwrap()).await?
                    }
                }
            };
            locks.scope(call).await.expect(feature);
            assert_eq!(postgres.query(BOOKS), EACH_ONCE, "{feature}");
        }
    }
}

//! Causes each outcome of `remember` and of a dropped caller, and checks that it is counted once.

use super::metrics_recorder::counter;
use super::scenario::SECRET;
use lock_runtime::{LockManager, LockRequest, distributed_lock};
use lock_tests::{DEADLINE, Fleet, eventually};
use std::time::Duration;
use tokio::sync::oneshot;

const HOUR: Duration = Duration::from_hours(1);

fn request(locks: &LockManager, key: &str) -> LockRequest {
    let lock = locks.lock(format!("{key}:{SECRET}")).name("payment");
    lock.ttl(Duration::from_secs(3))
}

async fn counted(metric: &str, outcome: &str) {
    let labels = [("name", "payment"), ("outcome", outcome)];
    eventually(DEADLINE, outcome, || counter(metric, &labels) == Some(1)).await;
}

pub(super) async fn cause_every_outcome() {
    results().await;
    without_redis().await;
    redis_unused().await;
    let in_doubt = request(&LockManager::in_memory(), "k")
        .remember(HOUR)
        .run(|lease| async move {
            lease.point_of_no_return().await.unwrap();
            Err::<(), ()>(())
        });
    in_doubt.await.unwrap().unwrap_err();
    counted("lock_results_total", "in_doubt").await;
    for outcome in ["stopped", "finished", "failed", "panicked"] {
        let (began, has_begun) = oneshot::channel();
        let (go, may_go) = oneshot::channel();
        let body = move |_| async move {
            began.send(()).unwrap();
            let () = may_go.await.unwrap();
            assert_ne!(outcome, "panicked");
            if outcome == "failed" { Err(()) } else { Ok(()) }
        };
        let locks = LockManager::in_memory();
        let caller = match outcome {
            "stopped" => tokio::spawn(request(&locks, "k").run(body)),
            _ => tokio::spawn(request(&locks, "k").finish_on_cancel().run(body)),
        };
        has_begun.await.unwrap();
        caller.abort();
        assert!(caller.await.unwrap_err().is_cancelled());
        let _ = go.send(());
        counted("lock_cancellations_total", outcome).await;
    }
}

async fn results() {
    let fleet = Fleet::start(1);
    let (locks, server) = (fleet.patient_manager().await, &fleet.servers()[0]);
    let pay = async |key: &str, price: f64, meanwhile: &dyn Fn(), outcome: &str| {
        let lock = request(&locks, key).remember(HOUR).request(&price);
        let _ = lock
            .stop_on_cancel()
            .run(|_| async {
                meanwhile();
                Ok::<_, ()>(price)
            })
            .await;
        counted("lock_results_total", outcome).await;
    };
    pay("a", 1.0, &|| (), "fresh").await;
    pay("a", 1.0, &|| (), "stored").await;
    pay("a", 2.0, &|| (), "conflict").await;
    pay("b", f64::NAN, &|| (), "without_value").await;
    pay("b", f64::NAN, &|| (), "unreadable").await;
    let key = format!("{{c:{SECRET}}}:lock-result");
    let other_run = || server.command(&["SET", &key, "1 00004000000000000000 v - 2", "EX", "60"]);
    pay("c", 1.0, &other_run, "superseded").await;
    let new = request(&fleet.patient_manager().await, "d").remember(HOUR);
    server.set_config("maxmemory", "1");
    new.run(|_| async { Ok::<_, ()>(()) }).await.unwrap_err();
    counted("lock_results_total", "nodes_full").await;
    server.set_config("maxmemory", "0");
    pay("e", 1.0, &|| server.kill(), "unconfirmed").await;
}

async fn without_redis() {
    let db = sqlx::sqlite::SqlitePoolOptions::new().max_connections(1);
    let db = db.connect("sqlite::memory:").await.unwrap();
    lock_runtime::transaction::create_table(&db).await.unwrap();
    for (locks, expected) in [
        (LockManager::in_memory(), 0),
        (LockManager::unavailable(), 1),
    ] {
        let lock = request(&locks, "k").name("optional").redis_is_optional();
        let call = lock
            .transaction(&db)
            .run(|_, _| Box::pin(async { Ok::<_, ()>(()) }));
        call.await.unwrap().unwrap();
        let counted = counter("lock_calls_without_redis_total", &[("name", "optional")]);
        assert_eq!(counted, Some(expected));
    }
}

/// It is counted like any transaction, and never as an outage.
async fn redis_unused() {
    #[distributed_lock(once_per = "unused:{id}", redis = unused, name = "unused", database = db, transaction = _tx)]
    async fn pay(db: &sqlx::SqlitePool, id: &str) -> anyhow::Result<()> {
        Ok(())
    }

    let db = sqlx::sqlite::SqlitePoolOptions::new().max_connections(1);
    let db = db.connect("sqlite::memory:").await.unwrap();
    lock_runtime::transaction::create_table(&db).await.unwrap();
    let locks = LockManager::unavailable();
    locks.scope(pay(&db, SECRET)).await.unwrap();

    let name = ("name", "unused");
    for (metric, outcome) in [
        ("lock_acquisitions_total", "acquired"),
        ("lock_transactions_total", "committed"),
        ("lock_results_total", "fresh"),
    ] {
        let is_counted = || counter(metric, &[name, ("outcome", outcome)]) == Some(1);
        eventually(DEADLINE, metric, is_counted).await;
    }
    assert_eq!(counter("lock_calls_without_redis_total", &[name]), None);
}

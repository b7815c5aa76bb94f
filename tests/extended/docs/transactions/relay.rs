//! The outbox. Only the empty function at the end of its recipe is replaced.

use super::replica;
use crate::transactions::{start, until};
use lock_tests::{DEADLINE, Disk, Fleet, eventually, stays};
use std::sync::Mutex;
include!("enqueue.rs");
include!("outbox.rs");

static PUBLISHED: Mutex<Vec<i64>> = Mutex::new(Vec::new());

fn published() -> Vec<i64> {
    PUBLISHED.lock().unwrap().clone()
}

fn create_outbox(postgres: &lock_tests::Postgres) {
    let page = include_str!("../../../../docs/recipes/outbox.md");
    postgres.query(super::block(page, "# Relay an outbox", "sql"));
}

/// A message names what happens at its first attempt.
async fn publish(id: i64, message: &str) -> anyhow::Result<()> {
    let is_first = !published().contains(&id);
    PUBLISHED.lock().unwrap().push(id);
    match message {
        "fails" if is_first => anyhow::bail!("the broker is down"),
        "panics" if is_first => panic!("a bug"),
        "hangs" if is_first => std::future::pending().await,
        _ => Ok(()),
    }
}

#[tokio::test]
async fn no_message_is_lost_in_a_failure_a_rollout_or_an_outage() {
    let (fleet, (postgres, db)) = (Fleet::start(1), start().await);
    create_outbox(&postgres);
    postgres
        .query("INSERT INTO outbox (message) VALUES ('fails'), ('panics'), ('hangs'), ('works')");
    let old = fleet.patient_manager().await;
    start_relay(&old, db.clone());
    eventually(DEADLINE, "the third message hangs", || {
        published().len() == 5
    })
    .await;
    old.shutdown(DEADLINE).await;

    let replicas = [fleet.patient_manager().await, fleet.patient_manager().await];
    fleet.servers()[0].kill();
    for locks in &replicas {
        start_relay(locks, db.clone());
        assert!(!locks.ready().await);
    }
    let waits = || published() == [1, 1, 2, 2, 3];
    stays(Duration::from_secs(1), "messages wait in the outage", waits).await;
    fleet.servers()[0].restart(Disk::Lose).await;
    until(&postgres, "SELECT count(*) FROM outbox", "0").await;
    assert_eq!(published(), [1, 1, 2, 2, 3, 3, 4]);
}

#[tokio::test]
async fn after_a_kill_another_replica_repeats_only_the_last_message() {
    let (fleet, (postgres, db)) = (Fleet::start(1), start().await);
    create_outbox(&postgres);
    postgres.query("INSERT INTO outbox (message) VALUES ('works'), ('hangs'), ('works')");
    let standby = fleet.patient_manager().await;
    let mut leader = replica(&fleet, &postgres, &["relay"]);
    leader.expect("1").await;
    leader.expect("2").await;
    postgres.query("UPDATE outbox SET message = 'works'");
    start_relay(&standby, db);
    let waits = || published().is_empty();
    stays(Duration::from_secs(1), "the standby waits", waits).await;
    leader.kill();
    eventually(3 * DEADLINE, "the standby leads", || {
        !published().is_empty()
    })
    .await;
    until(&postgres, "SELECT count(*) FROM outbox", "0").await;
    assert_eq!(published(), [2, 3]);
}

#[tokio::test]
async fn only_a_committed_payment_leaves_a_message() {
    #[lock_runtime::distributed_lock(once_per = "pay:{id}", name = "pay", ttl = "30s", database = db, transaction = tx)]
    async fn pay(db: &sqlx::PgPool, id: &str) -> anyhow::Result<Result<(), ()>> {
        enqueue(tx, id).await?;
        anyhow::ensure!(id != "fails");
        Ok((id == "commits").then_some(()).ok_or(()))
    }

    let (postgres, db) = start().await;
    create_outbox(&postgres);
    for id in ["fails", "declines", "commits", "commits"] {
        drop(LockManager::in_memory().scope(pay(&db, id)).await);
    }
    assert_eq!(postgres.query("SELECT message FROM outbox"), "commits");
}

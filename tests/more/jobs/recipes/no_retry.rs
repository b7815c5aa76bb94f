//! The recipe for a job that must not be retried starts its work once, however the run ends.

use lock_runtime::LockManager;
use lock_tests::{DEADLINE, Disk, Fleet, Postgres, eventually, patient_builder, ready};
use std::cell::Cell;
use std::time::{Duration, UNIX_EPOCH};
include!("mailing.rs");

thread_local! {
    static STARTS: Cell<u64> = const { Cell::new(0) };
    static ENDING: Cell<&'static str> = const { Cell::new("") };
}

async fn send_mails() -> anyhow::Result<()> {
    STARTS.set(STARTS.get() + 1);
    match ENDING.get() {
        "success" => Ok(()),
        "error" => anyhow::bail!("the mail server is down"),
        _ => std::future::pending().await,
    }
}

async fn replica(fleet: &Fleet, day: u64) -> LockManager {
    let now = UNIX_EPOCH + Duration::from_secs((20_000 + day) * 86_400 + 9 * 3600);
    let builder = patient_builder().node(fleet.lock_nodes());
    let locks = builder.wall_clock(move || now).build().unwrap();
    ready(&locks).await;
    locks
}

#[tokio::test]
async fn only_an_operator_starts_it_again() {
    let (fleet, postgres) = (Fleet::start(1), Postgres::start());
    postgres.query(lock_runtime::transaction::CREATE_TABLE);
    let db = PgPool::connect(&postgres.url()).await.unwrap();
    for (day, ending) in (0..).zip(["error", "abort", "rollout", "data loss"]) {
        STARTS.set(0);
        ENDING.set(ending);
        let first = replica(&fleet, day).await;
        let run = tokio::spawn(first.scope(mailing(db.clone())));
        eventually(DEADLINE, "the work starts", || STARTS.get() == 1).await;
        match ending {
            "error" => {}
            "rollout" => drop(first.shutdown(Duration::ZERO).await),
            _ => run.abort(),
        }
        assert!(!matches!(run.await, Ok(Ok(()))));
        if ending == "data loss" {
            fleet.servers()[0].restart(Disk::Lose).await;
        }
        fleet.assert_no_keys_within(DEADLINE, "cron:mailing").await;
        ENDING.set("success");
        for _ in 0..3 {
            let retry = replica(&fleet, day).await.scope(mailing(db.clone())).await;
            assert!(retry.unwrap_err().to_string().contains("already claimed"));
        }
        assert_eq!(STARTS.get(), 1, "{ending}");
        let locks = replica(&fleet, day).await;
        locks
            .with_database(&db)
            .clear_last_run("claim:mailing")
            .await
            .unwrap();
        locks.scope(mailing(db.clone())).await.unwrap();
        assert_eq!(STARTS.get(), 2, "{ending}");
    }
}

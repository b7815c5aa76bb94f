//! A `cron` job with `transaction` and `redis = optional`, in three processes that have no Redis.

use crate::transactions::*;
use lock_tests::DEADLINE;
use lock_tests::processes::{Peer, example};

/// Returns the next line about a call that has found the job's row free.
async fn after_busy_calls(replica: &mut Peer) -> String {
    let other_line = async {
        loop {
            let line = replica.line().await;
            if line != "busy" {
                return line;
            }
        }
    };
    tokio::time::timeout(2 * DEADLINE, other_line)
        .await
        .unwrap()
}

#[tokio::test]
async fn it_never_overlaps_is_taken_over_after_a_kill_and_commits_once() {
    let (postgres, db) = start().await;
    let replica = || {
        let mut command = example("recipes_service");
        command.arg("nightly").env("DATABASE_URL", postgres.url());
        command.envs([("LOCK_NODES", "none"), ("LOCK_PREFIX", "shop:")]);
        Peer::start(command)
    };
    let mut gate = db.begin().await.unwrap();
    let close = sqlx::raw_sql("LOCK ledger IN SHARE MODE");
    close.execute(&mut *gate).await.unwrap();

    let mut first = replica();
    first.expect("started").await;
    let mut others = [replica(), replica()];
    for other in &mut others {
        other.expect("busy").await;
    }

    first.kill();
    gate.rollback().await.unwrap();
    let mut outcomes = Vec::new();
    for other in &mut others {
        let mut outcome = after_busy_calls(other).await;
        if outcome == "started" {
            outcome = other.line().await;
        }
        outcomes.push(outcome);
    }
    outcomes.sort();
    assert_eq!(outcomes, ["committed", "done"]);
    assert_eq!(rows(&postgres), "1");
}

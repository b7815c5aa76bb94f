//! `assert_replays` records a payment, a result without `transaction` and a job, and finds them again.

use super::once_per::{balance, query};
use super::outlines::{card, fees, top_up};
use super::{Driver, start};
use futures_util::FutureExt;
use lock_runtime::transaction::assert_replays;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

/// Returns the message of the future's panic, if any.
pub async fn panic_of(test: impl Future<Output = ()>) -> Option<String> {
    let panic = AssertUnwindSafe(test).catch_unwind().await.err()?;
    Some(*panic.downcast().expect("the message is formatted"))
}

/// The pool has one connection, so the test must not keep it from the calls.
pub async fn recorded_calls_replay_in_a_new_database<D: Driver>() {
    let (_postgres, db) = start::<D>(1).await;
    query(&db, "CREATE TABLE account AS SELECT 0::bigint AS cents").await;
    let folder = tempfile::tempdir().expect("a temporary directory");
    let file = folder.path().join("replay.json");
    let run = async |id| {
        query(&db, "DROP TABLE lock_claims_v1").await;
        let calls = Box::pin(async {
            top_up::<D>(&db, id).await?;
            card::<D>(Arc::clone(&db), 1).await?;
            fees::<D>(&db).await
        });
        panic_of(assert_replays(&db, &file, calls)).await
    };

    let recorded = run(1).await.expect("the file is missing");
    assert!(recorded.starts_with("added new keys"), "{recorded}");
    assert_eq!(run(1).await, None);
    // The job has run twice, and the payment once.
    assert_eq!(balance(&db).await, "3");

    let edited = run(2).await.expect("the key is another one");
    assert!(edited.contains("or used `top-up:1:v1`"), "{edited}");
}

//! Tests that work commits at most once, whatever happens to the call.

use super::{
    Driver, HOUR, INSERT_LEDGER_ROW, LEDGER_COUNTS, TTL, assert_no_warning, insert_then, lock,
    start,
};
use crate::{DEADLINE, dropped_after, eventually};
use futures_util::future::join_all;
use lock_runtime::transaction::Isolation;
use lock_runtime::{LockError, LockManager};
use std::assert_matches;
use std::time::Duration;

/// Makes an idempotent payment, and returns the number of the caller whose body committed it.
async fn pay<D: Driver>(
    pool: &D::Pool,
    payment: usize,
    caller: usize,
    is_optional: bool,
) -> Result<usize, String> {
    let lock = LockManager::in_memory().lock_all([format!("pay:{payment}"), "account".to_owned()]);
    let lock = lock.ttl(TTL).wait(HOUR).remember(HOUR).request(&payment);
    let mut lock = lock.stop_on_cancel().transaction(pool);
    if is_optional {
        lock = lock.redis_is_optional();
    }
    if caller % 2 == 1 {
        lock = lock.isolation(Isolation::RepeatableRead);
    }
    let paid = lock.run(move |tx, _| {
        Box::pin(async move {
            D::execute(tx, INSERT_LEDGER_ROW.to_owned())
                .await
                .map(|()| caller)
        })
    });
    Ok(paid.await.map_err(|error| error.to_string())??.value)
}

async fn four_callers<D: Driver>(is_optional: bool) {
    let (postgres, pool) = start::<D>(4).await;
    let caller = async |caller| {
        let mut answers = Vec::new();
        let mut backoff_ms = 1;
        // Make enough claims that the randomly triggered deletion of expired rows is likely to run too.
        while answers.len() < 40 {
            match pay::<D>(&pool, answers.len(), caller, is_optional).await {
                Ok(answer) => {
                    answers.push(answer);
                    backoff_ms = 1;
                }
                Err(error) => {
                    let is_displaced = error.contains("rolled back");
                    assert!(is_displaced && !is_optional, "{error}");
                    backoff_ms = (backoff_ms * 2).min(2000);
                    tokio::time::sleep(Duration::from_millis(fastrand::u64(..backoff_ms))).await;
                }
            }
        }
        answers
    };
    let answers = join_all((0..4).map(caller)).await;
    assert!(answers.iter().all(|own| *own == answers[0]), "{answers:?}");
    assert_eq!(postgres.query(LEDGER_COUNTS), "40|40");
    assert_no_warning(&postgres);
}

/// Callers that share no lock displace each other's claims, but each payment commits once and sees all earlier ones.
pub async fn callers_without_a_lock_commit_once<D: Driver>() {
    four_callers::<D>(false).await;
}

/// With `redis = optional`, callers wait for each other, so no body is rolled back.
pub async fn callers_with_optional_redis_lose_no_body<D: Driver>() {
    four_callers::<D>(true).await;
}

/// Only one call passes the point of no return, unless it reports that nothing happened. A pool with one connection is
/// enough to store the in-doubt markers and results.
pub async fn one_call_passes_its_point_of_no_return<D: Driver>() {
    let (postgres, pool) = start::<D>(1).await;
    let pay = async |key, provider: &'static str| {
        let paid = lock(key)
            .remember(HOUR)
            .database(&pool)
            .run(move |lease| async move {
                lease
                    .point_of_no_return()
                    .await
                    .map_err(|error| error.to_string())?;
                if provider == "refuses" {
                    lease.nothing_happened().await.expect("the database runs");
                }
                provider
                    .starts_with("charge")
                    .then(|| provider.to_owned())
                    .ok_or(provider.to_owned())
            });
        paid.await
            .expect("the database runs")
            .map_or_else(|error| error, |paid| paid.value)
    };
    for (key, provider, expected) in [
        ("a", "refuses", "refuses"),
        ("a", "charge 1", "charge 1"),
        ("a", "charge 2", "charge 1"),
        ("b", "is silent", "is silent"),
        ("b", "charge 3", "in doubt"),
    ] {
        let answer = pay(key, provider).await;
        assert!(answer.contains(expected), "{answer}");
    }
    let listing = LockManager::in_memory()
        .with_database(&pool)
        .list("b", 9)
        .await;
    assert!(listing.expect("the database runs").locks[0].doubt.is_some());
    assert_no_warning(&postgres);
}

/// A cancelled call leaves no row locked, and no open transaction in the pool.
pub async fn a_call_can_be_cancelled_at_each_await<D: Driver>() {
    let (postgres, pool) = start::<D>(1).await;
    let other = D::pool(&postgres.url(), 1).await;
    let (mut payments, mut cancelled) = (0, 0);
    for is_optional in [false, true] {
        // On a busy machine, a response may arrive before it is awaited, so a call can complete in fewer polls than
        // usual. The loop therefore continues until several calls have completed.
        let mut complete = 0;
        for polls in 1..=200 {
            payments += 1;
            let ended = dropped_after(polls, pay::<D>(&pool, payments, 0, is_optional)).await;
            // Retry on the other pool first, because reusing the cancelled call's pool could trigger a deferred
            // cleanup.
            let first = pay::<D>(&other, payments, 2, true).await;
            assert_eq!(pay::<D>(&pool, payments, 4, is_optional).await, first);
            assert!(first.is_ok(), "{first:?}");
            cancelled += u32::from(ended.is_none());
            complete += u32::from(ended.is_some());
            if complete == 5 {
                break;
            }
        }
        assert!(complete > 0, "no call has reached its end");
    }
    assert!(cancelled > 0, "no call was cancelled");
    assert_eq!(
        postgres.query(LEDGER_COUNTS),
        format!("{payments}|{payments}")
    );
}

/// Committing a nested transaction does not end the call's transaction, and rolling it back undoes only its own work.
pub async fn a_nested_transaction_is_a_savepoint<D: Driver>() {
    let (postgres, pool) = start::<D>(1).await;
    for (commits, expected) in [(false, "0|0"), (true, "2|2")] {
        let call = lock("k").transaction(&pool).run(move |tx, _| {
            Box::pin(async move {
                D::nested(tx, INSERT_LEDGER_ROW.to_owned()).await?;
                D::nested(tx, "SELECT 1 / 0".to_owned())
                    .await
                    .expect_err("it fails");
                D::execute(tx, INSERT_LEDGER_ROW.to_owned()).await?;
                commits.then_some(()).ok_or(String::new())
            })
        });
        assert_eq!(call.await.expect("the database runs").is_ok(), commits);
        assert_eq!(postgres.query(LEDGER_COUNTS), expected);
    }
    assert_no_warning(&postgres);
}

/// The commit of the body's work must wait for the synchronous standby, although the claim waits for neither the disk
/// nor the standby.
pub async fn a_commit_waits_for_the_standby<D: Driver>() {
    let (mut primary, pool) = start::<D>(1).await;
    primary.synchronous_standby().stop();
    let mut call = std::pin::pin!(insert_then::<D>(lock("k"), &pool, "SELECT 1"));
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    tokio::select! {
        ended = &mut call => panic!("it has not waited: {ended:?}"),
        () = eventually(DEADLINE, "the commit waits", || primary.query(waits) == "1") => {}
    }
    primary.stop();
    let ended = call.await;
    assert_matches!(ended, Err(LockError::CommitUnknown { .. }));
}

/// Abandoned commits must not accumulate. The server keeps the connection of a commit that waits for a standby, even
/// after the client has closed it.
pub async fn abandoned_commits_do_not_use_up_the_connections_of_the_server<D: Driver>() {
    let (primary, pool) = start::<D>(2).await;
    let mut standby = primary.synchronous_standby();
    standby.stop();
    let call =
        async |key: &str| insert_then::<D>(lock(key).ttl(super::TTL / 3), &pool, "SELECT 1").await;
    for ended in join_all(["a", "b"].map(call)).await {
        assert_matches!(ended, Err(LockError::CommitUnknown { .. }));
    }
    for ended in join_all(["c", "d"].map(call)).await {
        assert_matches!(ended, Err(LockError::DatabaseDown { .. }));
    }
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    assert_eq!(primary.query(waits), "2");
    standby.start_again();
    crate::eventually_async(4 * DEADLINE, "calls commit again", || call("e")).await;
}

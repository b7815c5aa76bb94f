//! The calls by hand refuse the pairs of settings that the table in `lock-runtime/src/attribute.md` lists.

use lock_runtime::transaction::create_table;
use lock_runtime::{LockError, LockManager};
use sqlx::SqlitePool;
use sqlx::sqlite::SqlitePoolOptions;
use std::time::Duration;

const TIME: Duration = Duration::from_secs(30);

/// `None`: the types have no method for this pair.
async fn call(pair: [&str; 2], db: &SqlitePool) -> Option<Result<(), LockError>> {
    let has = |setting| pair.contains(&setting);
    let keys = [pair.join("+"), "other".to_owned()];
    let keys = &keys[..=usize::from(has("keys"))];
    let mut lock = LockManager::in_memory().lock_all(keys).ttl(TIME);
    for setting in pair {
        lock = match setting {
            "hold_at_least" => lock.hold_at_least(TIME),
            "max_hold" => lock.max_hold(TIME),
            "extend = false" => lock.extend(false),
            "fenced" => lock.fenced(true),
            "permits" => lock.permits(2),
            "redis = optional" => lock.redis_is_optional(),
            "release = background" => lock.release_in_background(),
            "keys" | "on_cancel = finish" | "cron" | "every" | "tick" | "remember"
            | "transaction" => lock,
            _ => panic!("which method sets {setting}?"),
        };
    }
    macro_rules! run {
        ($lock:expr) => {
            if has("transaction") || has("redis = optional") {
                let body = $lock
                    .transaction(db)
                    .run(|_, _| Box::pin(async { Ok::<_, ()>(()) }));
                body.await.map(drop)
            } else {
                $lock.run(|_| async { Ok::<_, ()>(()) }).await.map(drop)
            }
        };
    }
    let kinds = ["cron", "every", "tick", "remember"];
    let kinds: Vec<_> = kinds.into_iter().filter(|kind| has(kind)).collect();
    let job = match kinds[..] {
        [] if has("on_cancel = finish") => return Some(run!(lock.finish_on_cancel())),
        [] => return Some(run!(lock)),
        ["remember"] => return Some(run!(lock.remember(TIME))),
        ["cron"] => lock.cron("@hourly"),
        ["every"] => lock.every(TIME),
        ["tick"] => lock.tick(1),
        _ => return None,
    };
    Some(if has("on_cancel = finish") {
        run!(job.finish_on_cancel())
    } else {
        run!(job)
    })
}

#[tokio::test]
async fn the_runtime_refuses_exactly_the_pairs_of_the_table() {
    let db = SqlitePoolOptions::new().max_connections(1);
    let db = db.connect("sqlite::memory:").await.unwrap();
    create_table(&db).await.unwrap();
    for (pair, is_refused) in lock_tests::conflicts::pairs() {
        match Box::pin(call(pair, &db)).await {
            Some(Ok(())) => assert!(!is_refused, "{pair:?} has run"),
            None => assert!(is_refused, "{pair:?} cannot be written"),
            Some(Err(error)) => {
                let is_invalid = matches!(
                    error,
                    LockError::InvalidCall { .. } | LockError::InvalidTtl { .. }
                );
                assert!(is_refused && is_invalid, "{pair:?}: {error}");
            }
        }
    }
}

//! The printed webhooks survive a prefix change, and events that arrive concurrently or out of order.

use super::calls::webhook;
use super::{block, with_prefix};
use crate::transactions::*;
use lock_tests::{DEADLINE, eventually_async};

include!("subscription.rs");

const STATE: &str = "SELECT state FROM subscriptions";

#[tokio::test]
async fn a_redelivery_with_another_prefix_succeeds_without_a_second_credit() {
    let (postgres, db) = start().await;
    let page = include_str!("../../../../docs/recipes.md");
    postgres.query(block(page, "## Process a webhook", "sql"));
    postgres.query("CREATE TABLE invoices AS SELECT 1 AS id, 0 AS paid");
    for prefix in ["", "shop:"] {
        with_prefix(prefix)
            .scope(webhook::call(db.clone()))
            .await
            .unwrap();
    }
    assert_eq!(postgres.query("SELECT paid FROM invoices"), "5");
}

async fn with_subscription() -> (Postgres, PgPool) {
    let (postgres, db) = start().await;
    postgres.query(
        "CREATE TABLE subscriptions AS SELECT 1 AS id, 'new' AS state, 0::bigint AS event_time",
    );
    (postgres, db)
}

/// Delivers an event to a replica of its own, and redelivers it after an error.
async fn deliver(db: &PgPool, state: &str, time: i64) {
    eventually_async(DEADLINE, "the event is accepted", || {
        alone().scope(on_subscription_changed(
            db.clone(),
            time.to_string(),
            1,
            state.into(),
            time,
        ))
    })
    .await;
}

#[tokio::test]
async fn an_older_event_does_not_overwrite_a_concurrent_newer_one() {
    let (postgres, db) = with_subscription().await;
    // Without the subscription's key, both events would read the timestamp, and the older one would write last.
    let mut gate = db.begin().await.unwrap();
    let close = sqlx::query("SELECT FROM subscriptions FOR UPDATE");
    close.execute(&mut *gate).await.unwrap();
    let older = async {
        until(&postgres, WAITING, "1").await;
        deliver(&db, "active", 1).await;
    };
    let open = async {
        until(&postgres, WAITING, "2").await;
        gate.rollback().await.unwrap();
    };
    tokio::join!(deliver(&db, "cancelled", 2), older, open);
    assert_eq!(postgres.query(STATE), "cancelled");
}

#[tokio::test]
async fn an_event_that_was_stored_without_request_is_replayed() {
    #[distributed_lock(key = "event:1", remember = "30d", name = "webhook", database = db, transaction = tx)]
    async fn earlier_version(db: PgPool) -> anyhow::Result<()> {
        sqlx::query("UPDATE subscriptions SET state = 'once'")
            .execute(tx)
            .await?;
        Ok(())
    }
    let (postgres, db) = with_subscription().await;
    alone().scope(earlier_version(db.clone())).await.unwrap();
    deliver(&db, "twice", 1).await;
    assert_eq!(postgres.query(STATE), "once");
}

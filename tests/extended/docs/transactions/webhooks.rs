//! The printed webhooks survive a prefix change, and events that arrive twice, concurrently or out of order.

use super::calls::webhook;
use super::{block, with_prefix};
use crate::transactions::*;
use lock_tests::{DEADLINE, eventually_async};
use std::assert_matches;
use std::sync::{Arc, Mutex};
use tokio::sync::{Notify, watch};

include!("subscription.rs");

async fn with_invoice() -> (Postgres, PgPool) {
    let (postgres, db) = start().await;
    let page = include_str!("../../../../docs/recipes/webhooks.md");
    postgres.query(block(page, "# Process a webhook", "sql"));
    postgres.query("CREATE TABLE invoices AS SELECT 1 AS id, 0 AS paid");
    (postgres, db)
}

#[tokio::test]
async fn a_redelivery_with_another_prefix_succeeds_without_a_second_credit() {
    let (postgres, db) = with_invoice().await;
    for prefix in ["", "shop:"] {
        with_prefix(prefix)
            .scope(webhook::call(db.clone()))
            .await
            .unwrap();
    }
    assert_eq!(postgres.query("SELECT paid FROM invoices"), "5");
}

#[tokio::test]
async fn a_payment_in_several_events_is_credited_once() {
    let (postgres, db) = with_invoice().await;
    let deliver = async |event, payment| {
        eventually_async(DEADLINE, "the event is accepted", || {
            alone().scope(webhook::deliver(db.clone(), event, payment))
        })
        .await;
    };
    // The first two events overlap.
    let mut gate = db.begin().await.unwrap();
    let close = sqlx::query("SELECT FROM invoices FOR UPDATE");
    close.execute(&mut *gate).await.unwrap();
    tokio::join!(deliver("a", "first"), deliver("b", "first"), async {
        until(&postgres, WAITING, "2").await;
        gate.rollback().await.unwrap();
    });
    deliver("c", "first").await;
    deliver("d", "second").await;
    assert_eq!(postgres.query("SELECT paid FROM invoices"), "10");
    let error = alone().scope(webhook::other_invoice(db.clone())).await;
    let error = error.unwrap_err().downcast::<LockError>().unwrap();
    assert_matches!(error, LockError::Conflict { .. });
}

/// The sender of the events. Its responses with the first state are delayed.
struct Sender {
    state: Mutex<&'static str>,
    has_fetched: Notify,
    may_respond: watch::Sender<bool>,
}

tokio::task_local! {
    static SENDER: Arc<Sender>;
}

async fn fetch_state(_subscription: i64) -> anyhow::Result<String> {
    let sender = SENDER.get();
    let state = *sender.state.lock().unwrap();
    sender.has_fetched.notify_one();
    if state == "incomplete" {
        sender.may_respond.subscribe().wait_for(|it| *it).await?;
    }
    Ok(state.to_owned())
}

/// The two events have the same timestamp. Each goes to a replica of its own, as if Redis granted the lock twice.
#[tokio::test]
async fn a_subscription_that_is_activated_in_its_first_second_ends_up_active() {
    let (postgres, db) = start().await;
    postgres.query("CREATE TABLE subscriptions AS SELECT 1 AS id, 'new' AS state");
    let sender = Arc::new(Sender {
        state: Mutex::new("incomplete"),
        has_fetched: Notify::new(),
        may_respond: watch::Sender::new(false),
    });
    let deliver = |subscription| {
        let call = alone().scope(on_subscription_changed(&db, subscription));
        SENDER.scope(Arc::clone(&sender), call)
    };
    let activate = async {
        sender.has_fetched.notified().await;
        *sender.state.lock().unwrap() = "active";
        deliver(1).await.unwrap();
        sender.may_respond.send_replace(true);
    };
    let (stale, ()) = tokio::join!(deliver(1), activate);
    assert_eq!(postgres.query("SELECT state FROM subscriptions"), "active");
    let stale = stale.unwrap_err().downcast::<LockError>().unwrap();
    assert_matches!(stale, LockError::Lost { .. });

    deliver(1).await.unwrap();
    assert_eq!(postgres.query("SELECT state FROM subscriptions"), "active");
    deliver(2).await.expect_err("the subscription is unknown");
}

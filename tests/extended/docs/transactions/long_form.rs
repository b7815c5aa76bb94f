//! Deployed payments and webhooks keep the long form with `transaction`, which earlier manuals taught.

use std::assert_matches;

use super::{BALANCE, calls, client_key, with_prefix};
use crate::transactions::*;

include!("long_debit.rs");

pub(super) async fn call(db: PgPool, id: IdempotencyKey) -> anyhow::Result<bool> {
    debit(db, 7, id, 5).await
}

/// The guide's debit, as it was deployed before `once_per`.
#[distributed_lock(idempotency_key = "debit:7:{id}", remember = "365d", request = &(&id, cents), database = db, transaction = _tx)]
async fn former(db: PgPool, id: IdempotencyKey, cents: u32) -> anyhow::Result<bool> {
    Ok(true)
}

mod webhook {
    include!("long_webhook.rs");

    fn event_key(id: &str) -> String {
        format!("event:{id}")
    }

    pub(super) async fn call(db: sqlx::PgPool) -> anyhow::Result<()> {
        on_invoice_paid(db, "a".to_owned(), "payment".to_owned(), 1, 5).await
    }
}

pub(super) async fn account_with_100_cents() -> (Postgres, PgPool) {
    let (postgres, db) = super::account_with_100_cents().await;
    postgres.query("ALTER TABLE debits ADD paid boolean NOT NULL");
    (postgres, db)
}

#[tokio::test]
async fn a_retry_never_gets_the_opposite_result() {
    let (postgres, db) = account_with_100_cents().await;
    let call = |prefix, key| with_prefix(prefix).scope(debit(db.clone(), 7, client_key(key), 60));
    assert!(call("", 1).await.unwrap());
    assert!(!call("", 2).await.unwrap());
    let is_duplicate = |error: anyhow::Error| error.to_string().contains("unique constraint");
    assert!(call("shop:", 1).await.is_err_and(is_duplicate));
    postgres.query("UPDATE accounts SET cents = 500");
    assert!(!call("", 2).await.unwrap());
    assert!(call("shop:", 2).await.is_err_and(is_duplicate));
    assert_eq!(postgres.query(BALANCE), "500");
}

#[tokio::test]
async fn a_retry_is_replayed_without_redis_but_rejected_after_a_switch_to_once_per() {
    let (postgres, db) = account_with_100_cents().await;
    postgres.query("CREATE TABLE invoice_payments (payment text, invoice bigint)");
    postgres.query("CREATE TABLE invoices AS SELECT 1 AS id, 0 AS paid");
    for locks in [alone(), LockManager::unavailable()] {
        let paid = locks.scope(debit(db.clone(), 7, "a".parse().unwrap(), 5));
        assert!(paid.await.unwrap());
        locks.scope(webhook::call(db.clone())).await.unwrap();
    }

    alone()
        .scope(former(db.clone(), "a".parse().unwrap(), 5))
        .await
        .unwrap();
    for switched in [
        alone().scope(calls::pay::call(db.clone())).await,
        alone().scope(calls::webhook::call(db.clone())).await,
    ] {
        let error = switched.unwrap_err().downcast();
        assert_matches!(error, Ok(LockError::Conflict { .. }));
    }
    assert_eq!(
        postgres.query("SELECT cents, paid FROM accounts, invoices"),
        "95|5"
    );
}

//! These types extend the debit in its long form, and both versions return each other's results.

use crate::transactions::*;
use lock_runtime::{IdempotencyKey, distributed_lock};

include!("extended.rs");

#[distributed_lock(idempotency_key = "payment:7:{key}", remember = "365d", request = &Request(key.clone(), 5, coupon), database = db, transaction = tx)]
async fn extended(
    db: PgPool,
    key: IdempotencyKey,
    coupon: Option<i64>,
    result: Debited,
) -> anyhow::Result<Debited> {
    book(tx, "7", "extended").await?;
    Ok(result)
}

#[tokio::test]
async fn retries_cross_the_versions() {
    let (_postgres, db) = super::long_form::account_with_100_cents().await;
    let old = |key| alone().scope(super::long_form::call(db.clone(), super::client_key(key)));
    let new = |key, coupon, result| {
        alone().scope(extended(db.clone(), super::client_key(key), coupon, result))
    };

    assert!(old(1).await.unwrap());
    assert!(matches!(
        new(1, None, Debited::Paid(false)).await,
        Ok(Debited::Paid(true))
    ));
    let reused = new(1, Some(9), Debited::Paid(false)).await.err().unwrap();
    assert!(matches!(reused.downcast(), Ok(LockError::Conflict { .. })));

    new(2, None, Debited::Paid(false)).await.unwrap();
    assert!(!old(2).await.unwrap());

    new(
        3,
        None,
        Debited::WithBalance {
            paid: true,
            cents: 5,
        },
    )
    .await
    .unwrap();
    let replayed = new(3, None, Debited::Paid(false)).await;
    assert!(matches!(
        replayed,
        Ok(Debited::WithBalance { paid: true, .. })
    ));
    let too_early = old(3).await.unwrap_err().downcast();
    assert!(matches!(too_early, Ok(LockError::Unreadable { .. })));
}

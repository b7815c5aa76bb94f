//! The printed types extend the README's payment, and both versions return each other's results.

use crate::transactions::*;
use uuid::Uuid;

include!("pay.rs");
include!("extended.rs");

#[distributed_lock(key = "pay:7:{key}", remember = "365d", request = &Request(key, 5, coupon), database = db, transaction = tx)]
async fn extended(
    db: PgPool,
    key: Uuid,
    coupon: Option<i64>,
    result: Booked,
) -> anyhow::Result<Booked> {
    book(tx, "7", "extended").await?;
    Ok(result)
}

#[tokio::test]
async fn retries_cross_the_versions() {
    let (postgres, db) = start().await;
    let page = include_str!("../../../../docs/payments.md");
    postgres.query(super::block(page, "# Payments", "sql"));
    let old = |key| alone().scope(pay(db.clone(), 7, Uuid::from_u128(key), 5));
    let new = |key, coupon, result| {
        alone().scope(extended(db.clone(), Uuid::from_u128(key), coupon, result))
    };

    assert_eq!(old(1).await.unwrap(), 1);
    assert!(matches!(
        new(1, None, Booked::Id(0)).await,
        Ok(Booked::Id(1))
    ));
    let reused = new(1, Some(9), Booked::Id(0)).await.err().unwrap();
    assert!(matches!(reused.downcast(), Ok(LockError::Conflict { .. })));

    new(2, None, Booked::Id(20)).await.unwrap();
    assert_eq!(old(2).await.unwrap(), 20);

    new(3, None, Booked::WithTotal { id: 30, cents: 5 })
        .await
        .unwrap();
    let replayed = new(3, None, Booked::Id(0)).await;
    assert!(matches!(replayed, Ok(Booked::WithTotal { id: 30, .. })));
    let too_early = old(3).await.unwrap_err().downcast();
    assert!(matches!(too_early, Ok(LockError::Unreadable { .. })));
}

//! The printed statement erases the idempotency records of one customer.

use super::{block, with_prefix};
use crate::transactions::*;

include!("pay.rs");

#[tokio::test]
async fn only_the_erased_customer_is_booked_again() {
    let (postgres, db) = start().await;
    postgres.query(
        "CREATE TABLE bookings (id bigserial, customer bigint, idempotency_key uuid, cents bigint)",
    );
    let locks = with_prefix("shop:");
    let call = |customer| locks.scope(pay(db.clone(), customer, uuid::Uuid::from_u128(1), 5));
    assert_eq!(call(7).await.unwrap(), 1);
    assert_eq!(call(70).await.unwrap(), 2);
    postgres.query("INSERT INTO lock_claims_v1 (key, owner) VALUES ('shop:account:7', ''), ('shop:account:70', '')");
    let page = include_str!("../../../../docs/payment-details.md");
    postgres.query(block(page, "## Erase a customer", "sql"));
    assert_eq!(postgres.query("SELECT count(*) FROM lock_claims_v1"), "2");
    assert_eq!(call(70).await.unwrap(), 2);
    assert_eq!(call(7).await.unwrap(), 3);
}

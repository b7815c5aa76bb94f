//! The printed statement erases the idempotency records of one customer.

use super::calls::pay::charge as debit;
use super::{account_with_100_cents, block, with_prefix};

#[tokio::test]
async fn only_the_erased_customer_is_booked_again() {
    let (postgres, db) = account_with_100_cents().await;
    postgres.query("INSERT INTO accounts VALUES (70, 100)");
    let locks = with_prefix("shop:");
    let call = |customer| locks.scope(debit(db.clone(), customer, super::client_key(1), 5));
    assert!(call(7).await.unwrap().is_ok() && call(70).await.unwrap().is_ok());
    let count = || {
        postgres
            .query("SELECT count(*) FROM lock_claims_v1")
            .parse::<u32>()
            .unwrap()
    };
    let before = count();
    let page = include_str!("../../../../docs/reference/stored-results.md");
    postgres.query(block(page, "## Erase a customer", "sql"));
    postgres.query("DELETE FROM debits");
    // The other customer and the functions keep their rows.
    assert_eq!(count(), before - 2);
    assert!(call(7).await.unwrap().is_ok() && call(70).await.unwrap().is_ok());
    assert_eq!(postgres.query("SELECT customer FROM debits"), "7");
}

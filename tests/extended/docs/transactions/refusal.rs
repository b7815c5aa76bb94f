//! The printed savepoint undoes the writes of a payment that is refused.

use crate::transactions::*;
use lock_runtime::{IdempotencyKey, distributed_lock};

include!("rent.rs");

#[tokio::test]
async fn a_refusal_is_stored_without_its_debit() {
    let (postgres, db) = start().await;
    postgres.query(
        "CREATE TABLE cards AS SELECT 7 AS id, 1000 AS cents;
         CREATE TABLE machines AS SELECT 1 AS id, 8 AS card;
         CREATE TABLE rental_requests (card bigint, id text, PRIMARY KEY (card, id))",
    );
    let call = |id| alone().scope(rent(db.clone(), super::client_key(id), 7, 1));
    let books = || postgres.query("SELECT cents, card FROM cards, machines");
    assert!(!call(1).await.unwrap());
    assert_eq!(books(), "1000|8");
    postgres.query("UPDATE machines SET card = NULL");
    assert!(!call(1).await.unwrap(), "a retry gets the refusal");
    assert!(call(2).await.unwrap());
    assert_eq!(books(), "700|7");
}

//! Fails after an edit of `checkout_once` that would harm the retries of deployed requests, or a rollout.

#![expect(dead_code, reason = "the test needs only a part of the service")]

#[path = "../shop.rs"]
mod shop;
#[path = "../store.rs"]
mod store;

use std::sync::Arc;

use lock_runtime::transaction::assert_replays;

use shop::{CheckoutError, Order, Shop};
use store::Database;

const FILE: &str = "payments-service/tests/payments.replay.json";

#[tokio::test]
async fn deployed_sales_still_replay() {
    let folder = tempfile::tempdir().unwrap();
    let database = Database::File(folder.path().join("shop.db"));
    let pool = store::open(database, 50).await.unwrap();
    let sold_out = sqlx::query("INSERT INTO products VALUES (30, 0)");
    sold_out.execute(&pool).await.unwrap();

    let calls = async {
        // The function has `manager = self.locks`, so the shop needs the manager of this test.
        let shop = Arc::new(Shop {
            locks: lock_runtime::installed()?,
            pool: pool.clone(),
        });

        // A sale, and both declines.
        for (id, product_id) in [("a1", 9921), ("a2", 30), ("a3", 404)] {
            let order = Order {
                product_id,
                user_id: 7,
            };
            let checkout = Arc::clone(&shop).checkout_once(id.parse().unwrap(), order);
            drop(checkout.await?);
        }
        Ok::<_, CheckoutError>(())
    };
    assert_replays(&pool, FILE, calls).await;
}

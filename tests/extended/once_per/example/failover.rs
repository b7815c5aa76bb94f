//! The example sells through a failover of PostgreSQL.

use super::{SALES, start};
use futures_util::future::join_all;
use lock_tests::http::{try_answer, try_send};
use lock_tests::{DEADLINE, Fleet, Postgres, eventually, eventually_async};
use std::cell::RefCell;

const USERS: u32 = 40;

/// Returns the receipt if the sale is confirmed.
async fn buy(address: &str, user: u32) -> Option<String> {
    let order = format!(r#"{{"product_id": 9921, "user_id": {user}}}"#);
    let key = "Idempotency-Key: a1\r\n";
    let sent = try_send(address, "POST /v1/checkout", key, &order).await;
    let answer = try_answer(sent.ok()?).await.ok()?;
    (answer.status == 200).then_some(answer.body)
}

#[tokio::test]
async fn no_confirmed_sale_is_lost() {
    let (mut primary, fleet) = (Postgres::start(), Fleet::start(1));
    let mut standby = primary.synchronous_standby();
    let (_process, address) = start(&primary, &fleet).await;
    let confirmed = RefCell::new(Vec::new());
    let customers = |users: std::ops::Range<u32>| {
        join_all(users.map(async |user| {
            let is_sold = || buy(&address, user);
            let receipt = eventually_async(6 * DEADLINE, "the sale is confirmed", is_sold).await;
            confirmed.borrow_mut().push(receipt);
        }))
    };
    customers(0..USERS / 2).await;

    // One sale is only on the primary, and its retry finds it there.
    standby.stop();
    let failover = async {
        for _ in 0..2 {
            eventually(2 * DEADLINE, "a commit waits for the standby", || {
                let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
                primary.query(waiting) == "1"
            })
            .await;
            primary.crash();
        }
        primary.stop();
        standby.start_again();
        standby.take_over_from(&primary);
    };
    tokio::join!(failover, async {
        customers(USERS / 2..USERS / 2 + 1).await;
        customers(USERS / 2 + 1..USERS).await
    });

    assert_eq!(standby.query(SALES), USERS.to_string());
    let sales = "SELECT format('{\"product_id\":9921,\"user_id\":%s,\"stock\":%s}', user_id, stock) FROM sales";
    let sales = standby.query(sales);
    for receipt in confirmed.into_inner() {
        assert!(sales.contains(&receipt), "{receipt} is not in {sales}");
    }
}

//! The example continues with what it stored before it had a transaction. Never update these values.

use super::shop::{Shop, listening};
use super::{KEY, order, receipt, until_ready};
use lock_tests::Fleet;
use lock_tests::http::ask;

const DATABASE: [&str; 6] = [
    "CREATE TABLE IF NOT EXISTS products (id BIGINT PRIMARY KEY, stock BIGINT NOT NULL)",
    "CREATE TABLE IF NOT EXISTS sales (product_id BIGINT NOT NULL, user_id BIGINT NOT NULL, \
     stock BIGINT NOT NULL, sold_at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP)",
    "INSERT INTO products VALUES (1, 4), (9921, 48)",
    "INSERT INTO sales VALUES (9921, 7, 49, '2026-12-25 10:00:00')",
    "INSERT INTO sales VALUES (1, 8, 4, '2026-12-25 10:01:00')",
    "INSERT INTO sales VALUES (9921, 9, 48, '2026-12-25 10:02:00')",
];

const RESULT_KEY: &str = "{checkout:7:a1}:lock-result";
const RESULT: &str = r#"1 00001798251337422389 v a30e729c5806adfc5547036a61252c9465c25e96af5765300fa99578614a71a9 {"product_id":9921,"user_id":7,"stock":49}"#;

async fn released_data_is_kept_and_answered(shop: Shop) {
    shop.execute(&DATABASE.join(";")).await;
    let fleet = Fleet::start(3);
    for server in fleet.servers() {
        server.command::<()>(&["SET", RESULT_KEY, RESULT, "EX", "86400"]);
    }
    let mut service = shop.service();
    service
        .env("LOCK_NODES", fleet.lock_nodes())
        .env("LOCK_ACCEPT", "no-prefix")
        .env("LOCK_NODE_TIMEOUT_MS", "1500");
    let (_process, address) = listening(service).await;
    until_ready(&address).await;

    // The long form's result does not replay, but its retry sells nothing.
    assert_eq!(order(&address, KEY, 7, 9921).await.0, 422);
    assert_eq!(order(&address, KEY, 10, 9921).await, receipt(10, 47));
    for (product, expected) in [
        (1, r#"{"stock":4,"sold":1}"#),
        (9921, r#"{"stock":47,"sold":3}"#),
    ] {
        let found = ask(&address, &format!("GET /v1/products/{product}"), "").await;
        assert_eq!(found.body, expected);
    }
    let old = "SELECT product_id, user_id, stock, CAST(sold_at AS TEXT) FROM sales WHERE user_id < 10 ORDER BY user_id";
    let old: Vec<(i64, i64, i64, String)> =
        sqlx::query_as(old).fetch_all(&shop.pool).await.unwrap();
    let at = |minute| format!("2026-12-25 10:0{minute}:00");
    assert_eq!(
        old,
        [(9921, 7, 49, at(0)), (1, 8, 4, at(1)), (9921, 9, 48, at(2))]
    );
}

#[tokio::test]
async fn released_data_is_kept_and_answered_with_sqlite() {
    released_data_is_kept_and_answered(Shop::sqlite().await).await;
}

#[tokio::test]
async fn released_data_is_kept_and_answered_with_postgresql() {
    released_data_is_kept_and_answered(Shop::postgres().await).await;
}

//! The example `payments` with retries and hang-ups.

mod crash;
mod failover;
mod shop;

use futures_util::future::join_all;
use lock_tests::http::{answer, ask, try_send};
use lock_tests::processes::{Peer, example};
use lock_tests::{DEADLINE, Fleet, Postgres, eventually, eventually_async};
use tokio::net::TcpStream;

const KEY: &str = "Idempotency-Key: a1\r\n";
const SALES: &str = "SELECT COUNT(*) FROM sales";

async fn start(postgres: &Postgres, fleet: &Fleet) -> (Peer, String) {
    let mut command = example("payments");
    command
        .args(["--listen", "127.0.0.1:0"])
        .env("DATABASE_URL", postgres.url())
        .env("LOCK_NODES", fleet.lock_nodes())
        .env("LOCK_ACCEPT", "no-prefix")
        .env("LOCK_NODE_TIMEOUT_MS", "1500");
    let (process, address) = shop::listening(command).await;
    until_ready(&address).await;
    (process, address)
}

async fn until_ready(address: &str) {
    eventually_async(DEADLINE, "/ready returns 200", || async {
        ask(address, "GET /ready", "").await.status == 200
    })
    .await;
}

async fn send(address: &str, headers: &str, user: u32, product: u32) -> TcpStream {
    let order = format!(r#"{{"product_id": {product}, "user_id": {user}}}"#);
    let sent = try_send(address, "POST /v1/checkout", headers, &order);
    sent.await.unwrap()
}

/// Retries while the lock is busy.
async fn order(address: &str, headers: &str, user: u32, product: u32) -> (u16, String) {
    eventually_async(DEADLINE, "the lock is free", || async {
        let response = answer(send(address, headers, user, product).await).await;
        (response.status != 429).then_some((response.status, response.body))
    })
    .await
}

fn receipt(user: u32, stock: i64) -> (u16, String) {
    (
        200,
        format!(r#"{{"product_id":9921,"user_id":{user},"stock":{stock}}}"#),
    )
}

#[tokio::test]
async fn a_key_sells_once_for_each_customer() {
    let (postgres, fleet) = (Postgres::start(), Fleet::start(3));
    let (_first, one) = start(&postgres, &fleet).await;
    let (_second, two) = start(&postgres, &fleet).await;
    for answer in join_all([&one, &two, &one].map(|address| order(address, KEY, 7, 9921))).await {
        assert_eq!(answer, receipt(7, 49));
    }
    assert_eq!(order(&one, KEY, 8, 9921).await, receipt(8, 48));
    for stock in [47, 46] {
        assert_eq!(order(&one, "", 7, 9921).await, receipt(7, stock));
    }
    assert_eq!(order(&two, KEY, 7, 9921).await, receipt(7, 49));
    assert_eq!(order(&two, KEY, 7, 1).await.0, 422);
    for key in ["", "undefined", &"k".repeat(256), "b\r\nIdempotency-Key: c"] {
        let headers = format!("Idempotency-Key: {key}\r\n");
        assert_eq!(order(&one, &headers, 7, 9921).await.0, 400, "{key}");
    }
    assert_eq!(postgres.query(SALES), "4");

    // A late retry of a declined order buys nothing after a restock.
    for stock in [0, 10] {
        postgres.query(&format!("UPDATE products SET stock = {stock}"));
        assert_eq!(order(&one, KEY, 9, 9921).await.0, 409);
    }
}

/// Another client of the database holds up the sale before its first write.
#[tokio::test]
async fn a_sale_survives_a_hang_up_and_sigterm() {
    let (postgres, fleet) = (Postgres::start(), Fleet::start(3));
    let mut other = Peer::start(postgres.client());
    for (headers, sales) in [(KEY, "1"), ("", "2")] {
        let (mut process, address) = start(&postgres, &fleet).await;
        other.write_line("BEGIN; LOCK TABLE products;");
        other.expect("BEGIN").await;
        other.expect("LOCK TABLE").await;
        let connection = send(&address, headers, 7, 9921).await;
        eventually(DEADLINE, "the sale waits for the table", || {
            let blocked = "SELECT COUNT(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
            postgres.query(blocked) == "1"
        })
        .await;
        drop(connection);
        process.terminate();
        eventually_async(DEADLINE, "the web server has stopped", || async {
            TcpStream::connect(&address).await.is_err()
        })
        .await;
        assert!(fleet.nodes_with("product:9921") >= 2, "the lock is held");
        other.write_line("COMMIT;");
        other.expect("COMMIT").await;
        assert!(process.finish().await.0.success());
        assert_eq!(postgres.query(SALES), sales);
    }
    let (_process, address) = start(&postgres, &fleet).await;
    assert_eq!(order(&address, KEY, 7, 9921).await, receipt(7, 49));
}

#[tokio::test]
async fn it_starts_although_the_database_is_slow_to_connect() {
    let (postgres, fleet) = (Postgres::start(), Fleet::start(1));
    let delay_connections = |seconds| {
        postgres.query(&format!("ALTER SYSTEM SET pre_auth_delay = {seconds}"));
        postgres.query("SELECT pg_reload_conf()");
    };
    delay_connections(2);
    let (_process, address) = start(&postgres, &fleet).await;
    delay_connections(0);
    assert_eq!(order(&address, KEY, 7, 9921).await, receipt(7, 49));
}

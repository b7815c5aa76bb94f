//! The example `payments`: its processes never sell more than the stock, and each order gets the right status code.

use lock_tests::http::{Response, answer, ask, send, try_ask, try_send};
use lock_tests::processes::{Peer, example, python};
use lock_tests::version::acquire_command;
use lock_tests::{DEADLINE, Fleet, Postgres, RedisServer, eventually, eventually_async};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

const TTL: Duration = Duration::from_secs(30);

/// The lock that a checkout needs.
const KEY: &str = "product:9921";

/// The time limit for a shutdown, which the help of the example promises.
const MAX_SHUTDOWN: Duration = Duration::from_secs(23);

const ORDER: &str = r#"{"product_id": 9921, "user_id": 7}"#;

/// A new database file.
struct Shop(TempDir);

impl Shop {
    fn new() -> Self {
        Self(TempDir::with_prefix("lock-tests-").expect("a temporary directory"))
    }

    fn file(&self) -> PathBuf {
        self.0.path().join("payments.db")
    }

    /// The example with this database and with locks in memory.
    fn service(&self) -> Command {
        let mut command = service();
        command.arg("--database").arg(self.file());
        command
    }

    /// Only call this after the services have ended.
    async fn assert_has(&self, stock: i64, sold: i64) {
        let found = stock_and_sales(&self.file()).await;
        assert_eq!(found, (stock, sold), "stock and sales in the file");
    }
}

fn service() -> Command {
    let mut command = example("payments");
    command
        .env_remove("LOCK_NODES")
        .env_remove("DATABASE_URL")
        .args(["--listen", "127.0.0.1:0"]);
    command
}

/// Reads the database with Python, so that the test does not depend on the example.
async fn stock_and_sales(file: &Path) -> (i64, i64) {
    const SCRIPT: &str = "
import sqlite3, sys
shop = sqlite3.connect(sys.argv[1])

print(shop.execute('SELECT stock FROM products WHERE id = 9921').fetchone()[0])
print(shop.execute('SELECT COUNT(*) FROM sales WHERE product_id = 9921').fetchone()[0])
";
    let mut command = python(&["sqlite3"]);
    command.args(["-c", SCRIPT]).arg(file);
    let (status, lines) = Peer::start(command).finish().await;
    assert!(status.success(), "{status}: {lines:?}");
    let number = |line: &String| line.parse().expect("a number");
    match &lines[..] {
        [stock, sold] => (number(stock), number(sold)),
        _ => panic!("not two numbers: {lines:?}"),
    }
}

struct Service {
    process: Peer,
    address: String,
}

impl Service {
    async fn start(command: Command) -> Self {
        Self::wait_for_address(Peer::start(command)).await
    }

    /// Starts two processes at the same time.
    async fn start_two(command: impl Fn() -> Command) -> [Self; 2] {
        let [one, two] = [command(), command()].map(Peer::start);
        [
            Self::wait_for_address(one).await,
            Self::wait_for_address(two).await,
        ]
    }

    async fn wait_for_address(mut process: Peer) -> Self {
        let line = process.line().await;
        let address = line.strip_prefix("listening on ").expect(&line).to_owned();
        Self { process, address }
    }

    async fn get(&self, path: &str) -> Response {
        ask(&self.address, &format!("GET {path}"), "").await
    }

    async fn order(&self, order: &str) -> Response {
        ask(&self.address, "POST /v1/checkout", order).await
    }

    #[track_caller]
    fn assert_has(&self, stock: u32, sold: usize) -> impl Future<Output = ()> {
        let expected = format!(r#"{{"stock":{stock},"sold":{sold}}}"#);
        let caller = std::panic::Location::caller();
        async move {
            let found = self.get("/v1/products/9921").await;
            let found = (found.status, found.body.as_str());
            assert_eq!(found, (200, expected.as_str()), "at {caller}");
        }
    }

    /// Waits until `GET /ready` returns this status.
    async fn wait_for_ready(&self, status: u16) {
        let condition = format!("GET /ready returns {status}");
        eventually_async(DEADLINE, &condition, || async {
            match try_ask(&self.address, "GET /ready", "").await {
                Ok(found) if found.status == status => Ok(()),
                found => Err(format!("{found:?}")),
            }
        })
        .await;
    }

    /// The process ends with the exit code 0, and prints nothing after its address.
    async fn assert_exits(&mut self) {
        let (status, lines) = self.process.finish().await;
        assert_eq!((status.code(), lines), (Some(0), Vec::new()));
    }

    async fn stop(mut self) {
        self.process.terminate();
        self.assert_exits().await;
    }
}

#[tokio::test]
async fn help_explains_every_option_and_invalid_arguments_are_rejected() {
    let shop = Shop::new();
    let run = async |arguments: &[&str], url: &str| {
        let mut command = example("payments");
        command.args(arguments).current_dir(shop.0.path());
        command.env("DATABASE_URL", url);
        let (status, lines) = Peer::start(command).finish().await;
        (status.code(), lines)
    };
    let postgres = "postgres://localhost/shop";
    let (code, lines) = run(&["--help"], postgres).await;
    assert_eq!(code, Some(0));
    for word in [
        "--listen",
        "--stock",
        "--database",
        "--lock-only",
        "DATABASE_URL",
        "LOCK_NODES",
    ] {
        assert!(
            lines.iter().any(|line| line.contains(word)),
            "{word}: {lines:?}"
        );
    }
    let rejected = (Some(2), Vec::new());
    assert_eq!(run(&["--stock", "-1"], postgres).await, rejected);
    assert_eq!(run(&["--listen", "here"], postgres).await, rejected);
    assert_eq!(run(&["--nonsense"], postgres).await, rejected);
    assert_eq!(run(&[], "mysql://localhost/shop").await, rejected);
    let files = std::fs::read_dir(shop.0.path())
        .expect("the directory is readable")
        .count();
    assert_eq!(files, 0, "a database was created");
}

#[tokio::test]
async fn an_order_gets_a_status_code_for_each_outcome() {
    let shop = Shop::new();
    let mut command = shop.service();
    command.args(["--stock", "1"]);
    let service = Service::start(command).await;
    assert_eq!(service.get("/ready").await.status, 200);
    assert_eq!(service.get("/v1/products/1").await.status, 404);
    let unknown = r#"{"product_id": 1, "user_id": 7}"#;
    assert_eq!(service.order(unknown).await.status, 404);
    assert_eq!(service.order("{").await.status, 400);
    assert_eq!(service.order(r#"{"product_id": 9921}"#).await.status, 422);
    service.assert_has(1, 0).await;

    let sold = service.order(ORDER).await;
    let receipt = r#"{"product_id":9921,"user_id":7,"stock":0}"#;
    assert_eq!((sold.status, sold.body.as_str()), (200, receipt));
    assert_eq!(service.order(ORDER).await.status, 409);
    service.assert_has(0, 1).await;
    service.stop().await;

    // The default stock of 50 only applies to a new database.
    let service = Service::start(shop.service()).await;
    service.assert_has(0, 1).await;
    service.stop().await;
    shop.assert_has(0, 1).await;
}

#[tokio::test]
async fn a_busy_lock_is_429_with_retry_after() {
    let (shop, fleet) = (Shop::new(), Fleet::start(5));
    let lease = fleet.manager().lock(KEY).ttl(TTL).wait(DEADLINE).acquire();
    let lease = lease.await.expect("the lock is free");
    let mut command = shop.service();
    command
        .env("LOCK_NODES", fleet.lock_nodes())
        .env("LOCK_ACCEPT", "no-prefix");
    let service = Service::start(command).await;
    service.wait_for_ready(200).await;

    let busy = service.order(ORDER).await;
    assert_eq!(busy.status, 429, "{busy:?}");
    let seconds = busy.header("Retry-After").map(str::parse);
    let seconds: u64 = seconds.expect("no Retry-After").expect("whole seconds");
    assert!((1..=TTL.as_secs()).contains(&seconds), "{seconds}");
    service.assert_has(50, 0).await;

    lease.release().await.expect("the lock was still held");
    assert_eq!(service.order(ORDER).await.status, 200);
    service.assert_has(49, 1).await;
    service.stop().await;
    fleet.assert_no_keys("*").await;
}

#[tokio::test]
async fn without_a_majority_of_nodes_it_keeps_selling() {
    let (shop, fleet) = (Shop::new(), Fleet::start(5));
    let mut command = shop.service();
    command
        .env("LOCK_NODES", fleet.lock_nodes())
        .env("LOCK_ACCEPT", "no-prefix");
    let service = Service::start(command).await;
    service.wait_for_ready(200).await;
    let majority = &fleet.servers()[..3];
    // The nodes are paused, because a node that restarts without its data does not vote for a minute.
    majority.iter().for_each(RedisServer::pause);
    service.wait_for_ready(503).await;

    assert_eq!(service.order(ORDER).await.status, 200);
    service.assert_has(49, 1).await;
    // An orchestrator must not restart the service now, and the metrics must show the cause.
    assert_eq!(service.get("/live").await.status, 200);
    let page = service.get("/metrics").await;
    assert_eq!(page.status, 200);
    for line in [
        r#"lock_calls_without_redis_total{name="payments::shop::checkout"} 1"#,
        r#"lock_acquisitions_total{name="payments::shop::checkout",outcome="no_quorum"} 0"#,
    ] {
        assert!(page.body.lines().any(|is| is == line), "{}", page.body);
    }

    majority.iter().for_each(RedisServer::resume);
    service.wait_for_ready(200).await;
    assert_eq!(service.order(ORDER).await.status, 200);
    service.stop().await;
    shop.assert_has(48, 2).await;
    fleet.assert_no_keys("*").await;
}

/// The open order waits for a lock. The test releases this lock after it has stopped the service.
#[tokio::test]
async fn a_stopped_service_finishes_its_open_orders() {
    let fleet = Fleet::start(5);

    let shop = Shop::new();
    let mut command = shop.service();
    command
        .env("LOCK_NODES", fleet.lock_nodes())
        .env("LOCK_ACCEPT", "no-prefix");
    let mut service = Service::start(command).await;
    service.wait_for_ready(200).await;
    let lease = fleet.manager().lock(KEY).ttl(TTL).wait(DEADLINE).acquire();
    let lease = lease.await.expect("the lock is free");
    eventually(DEADLINE, "all nodes have the lock", || {
        fleet.nodes_with(KEY) == 5
    })
    .await;
    fleet.servers()[0].reset_command_stats();

    let connection = send(&service.address, "POST /v1/checkout", ORDER).await;
    eventually(DEADLINE, "the service requests the lock", || {
        let stats = fleet.servers()[0].command_stats();
        stats.contains_key(acquire_command())
    })
    .await;
    let page = service.get("/metrics").await;
    let waiter = r#"lock_waiters{name="payments::shop::checkout"} 1"#;
    assert!(page.body.contains(waiter), "{}", page.body);
    service.process.terminate();
    eventually_async(DEADLINE, "the web server has stopped", || async {
        TcpStream::connect(&service.address).await.is_err()
    })
    .await;
    lease.release().await.expect("the lock was still held");
    let sold = answer(connection).await;
    assert_eq!(sold.status, 200, "{sold:?}");
    service.assert_exits().await;
    shop.assert_has(49, 1).await;
    fleet.assert_no_keys("*").await;
}

/// Another client has locked the table, so the open request never gets a response from the database.
#[tokio::test]
async fn a_service_stops_in_time_although_the_database_does_not_answer() {
    let postgres = Postgres::start();
    let mut command = service();
    command.env("DATABASE_URL", postgres.url());
    let mut service = Service::start(command).await;
    let mut other = Peer::start(postgres.client());
    other.write_line("BEGIN; LOCK TABLE products;");
    other.expect("BEGIN").await;
    other.expect("LOCK TABLE").await;

    let _connection = send(&service.address, "GET /v1/products/9921", "").await;
    eventually(DEADLINE, "a query waits for the table", || {
        let blocked = "SELECT COUNT(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
        postgres.query(blocked) == "1"
    })
    .await;
    service.process.terminate();
    let (status, _) = service.process.finish_within(2 * MAX_SHUTDOWN).await;
    assert_eq!(status.code(), Some(0));
}

mod crowded {
    use super::*;

    const STOCK: usize = 50;
    const CLIENTS: usize = 200;

    /// The time limit for all clients together.
    const RUSH_TIMEOUT: Duration = Duration::from_secs(100);

    /// Retries until the client gets a piece, or the product is sold out. Returns the last status.
    async fn buy(address: String, user: usize, may_be_lost: bool) -> u16 {
        let order = format!(r#"{{"product_id": 9921, "user_id": {user}}}"#);
        let key = ["Idempotency-Key: a1\r\n", ""][user / 2 % 2];
        loop {
            let sent = try_send(&address, "POST /v1/checkout", key, &order).await;
            let response = answer(sent.expect("the service listens")).await;
            match response.status {
                // This is shorter than `Retry-After`, to put more load on the service.
                429 | 503 => sleep(Duration::from_millis(50)).await,
                500 if may_be_lost => sleep(Duration::from_millis(50)).await,
                200 | 409 => return response.status,
                _ => panic!("user {user}: {response:?}"),
            }
        }
    }

    /// Starts all clients at once, half of them at each service. Returns the number of successful orders.
    async fn rush(services: &[Service; 2], may_be_lost: bool) -> usize {
        let mut clients = tokio::task::JoinSet::new();
        for user in 0..CLIENTS {
            clients.spawn(buy(services[user % 2].address.clone(), user, may_be_lost));
        }
        let statuses = timeout(RUSH_TIMEOUT, clients.join_all()).await;
        let statuses = statuses.expect("a client got no final answer in time");
        assert_eq!(statuses.len(), CLIENTS);
        statuses.iter().filter(|status| **status == 200).count()
    }

    async fn assert_sells_exactly_the_stock(services: [Service; 2], fleet: &Fleet) {
        for service in &services {
            service.wait_for_ready(200).await;
        }
        assert_eq!(rush(&services, false).await, STOCK);
        for service in services {
            service.assert_has(0, STOCK).await;
            service.stop().await;
        }
        // Only results may stay.
        fleet.assert_no_keys("*product*").await;
        fleet.assert_no_keys("checkout:*").await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn two_processes_with_one_sqlite_file_sell_exactly_the_stock() {
        let (shop, fleet) = (Shop::new(), Fleet::start(5));
        let services = Service::start_two(|| {
            let mut command = shop.service();
            command
                .env("LOCK_NODES", fleet.lock_nodes())
                .env("LOCK_ACCEPT", "no-prefix");
            command
        })
        .await;
        assert_sells_exactly_the_stock(services, &fleet).await;
        shop.assert_has(0, 50).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn two_processes_with_one_postgresql_server_sell_exactly_the_stock() {
        let (postgres, fleet) = (Postgres::start(), Fleet::start(5));
        let services = Service::start_two(|| {
            let mut command = service();
            command
                .env("DATABASE_URL", postgres.url())
                .env("LOCK_NODES", fleet.lock_nodes())
                .env("LOCK_ACCEPT", "no-prefix");
            command
        })
        .await;
        assert_sells_exactly_the_stock(services, &fleet).await;
        let products = "SELECT id, stock FROM products";
        assert_eq!(postgres.query(products), "9921|0");
        let sales = "SELECT product_id, COUNT(*), COUNT(DISTINCT user_id) FROM sales GROUP BY 1";
        assert_eq!(postgres.query(sales), "9921|50|50");
    }

    /// The processes displace each other's claims. Such a sale is rolled back, and its client gets 500.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_transaction_alone_sells_exactly_the_stock() {
        let shop = Shop::new();
        let services = Service::start_two(|| shop.service()).await;
        assert_eq!(rush(&services, true).await, STOCK);
        for service in services {
            service.stop().await;
        }
        shop.assert_has(0, 50).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_lock_alone_sells_exactly_the_stock() {
        let (shop, fleet) = (Shop::new(), Fleet::start(5));
        let services = Service::start_two(|| {
            let mut command = shop.service();
            command
                .arg("--lock-only")
                .env("LOCK_NODES", fleet.lock_nodes())
                .env("LOCK_ACCEPT", "no-prefix");
            command
        })
        .await;
        assert_sells_exactly_the_stock(services, &fleet).await;
        shop.assert_has(0, 50).await;
    }

    /// Shows that the tests above can fail. The processes have no transaction and no common lock.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn two_processes_without_common_locks_sell_too_much() {
        let shop = Shop::new();
        let services = Service::start_two(|| {
            let mut command = shop.service();
            command.arg("--lock-only");
            command
        })
        .await;
        let sold = rush(&services, false).await;
        assert!(sold > STOCK, "only {sold} were sold");
        for service in services {
            service.stop().await;
        }
        let (_, sales) = stock_and_sales(&shop.file()).await;
        assert_eq!(usize::try_from(sales), Ok(sold));
    }
}

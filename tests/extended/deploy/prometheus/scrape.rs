//! A real Prometheus watches a service while every failure happens that has an alert. Then every query of the dashboard
//! and of the rules must return data.

use super::dashboard::{dashboard, queries, replace_variables};
use super::{files, list, read, rules, text};
use crate::operators::{repository, run_with_input};
use lock_tests::http::{Response, answer, ask, send, try_ask};
use lock_tests::processes::{Peer, example, python};
use lock_tests::prometheus::{Prometheus, RedisExporter, Series, promtool};
use lock_tests::{DEADLINE, Disk, Fleet, RedisServer, eventually, eventually_async};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::TcpStream;

/// The key of the lock for [`ORDER`].
const KEY: &str = "product:9921";

const VOTES: &str = "lock-runtime:votes";

const ORDER: &str = r#"{"product_id": 9921, "user_id": 7}"#;

const ORDER_OF_UNKNOWN_PRODUCT: &str = r#"{"product_id": 1, "user_id": 7}"#;

/// A range in seconds that is longer than the test.
const WHOLE_TEST: u64 = 120;

/// Prometheus needs several rounds to scrape a metric and to evaluate a rule.
const SCRAPE_DEADLINE: Duration = DEADLINE.saturating_mul(2);

/// A process of the example `payments`.
struct Service {
    _process: Peer,
    address: String,
}

impl Service {
    async fn start(folder: &Path, nodes: &str, flags: &[&str]) -> Self {
        let mut command = example("payments");
        command.envs([("LOCK_NODES", nodes), ("LOCK_ACCEPT", "no-prefix")]);
        Self::from_command(command, folder, flags).await
    }

    async fn from_command(mut command: Command, folder: &Path, flags: &[&str]) -> Self {
        command
            .args(["--listen", "127.0.0.1:0", "--stock", "1000"])
            .args(flags)
            .arg("--database")
            .arg(database(folder));
        let mut process = Peer::start(command);
        let line = process.line().await;
        let address = line.strip_prefix("listening on ").expect(&line).to_owned();
        Self {
            _process: process,
            address,
        }
    }

    async fn order(&self) -> Response {
        ask(&self.address, "POST /v1/checkout", ORDER).await
    }

    /// Sends an order, and does not wait for the response.
    async fn send_order(&self) -> TcpStream {
        send(&self.address, "POST /v1/checkout", ORDER).await
    }

    async fn metrics(&self) -> Response {
        ask(&self.address, "GET /metrics", "").await
    }

    async fn is_ready(&self) -> Result<(), String> {
        match try_ask(&self.address, "GET /ready", "").await {
            Ok(response) if response.status == 200 => Ok(()),
            result => Err(format!("{result:?}")),
        }
    }
}

fn database(folder: &Path) -> PathBuf {
    folder.join("payments.db")
}

/// Locks the database of the service, so that an order takes as long as a test needs.
struct DatabaseLock(Peer);

impl DatabaseLock {
    fn new(folder: &Path) -> Self {
        const EXECUTE: &str = "
import sqlite3, sys
database = sqlite3.connect(sys.argv[1], isolation_level=None, timeout=20)
for line in sys.stdin:
    database.execute(line)
    print(line.strip(), flush=True)
";
        let mut command = python(&["redis"]);
        command.args(["-c", EXECUTE]).arg(database(folder));
        Self(Peer::start(command))
    }

    async fn lock(&mut self) {
        self.execute("BEGIN IMMEDIATE").await;
    }

    async fn unlock(&mut self) {
        self.execute("ROLLBACK").await;
    }

    async fn execute(&mut self, statement: &str) {
        self.0.write_line(statement);
        self.0.expect(statement).await;
    }
}

/// Two processes of the service on five lock nodes, with Prometheus. Only the second one depends on Redis.
struct Deployment {
    fleet: Fleet,
    services: [Service; 2],
    database: DatabaseLock,
    prometheus: Prometheus,
    _exporter: RedisExporter,
    _folder: TempDir,
}

impl Deployment {
    async fn start() -> Self {
        let options = || RedisServer::options().argument("--maxmemory", "64mb");
        let fleet = Fleet::of((0..5).map(|_| options()));
        let folder = TempDir::with_prefix("lock-tests-").expect("a temporary directory");
        let nodes = fleet.lock_nodes();
        let (first, second, exporter) = tokio::join!(
            Service::start(folder.path(), &nodes, &[]),
            Service::start(folder.path(), &nodes, &["--lock-only"]),
            RedisExporter::start(),
        );
        let services = [first, second];
        let prometheus = start_prometheus(&services, &fleet, &exporter).await;
        let deployment = Self {
            database: DatabaseLock::new(folder.path()),
            fleet,
            services,
            prometheus,
            _exporter: exporter,
            _folder: folder,
        };
        deployment.wait_for_series("count(up == 1) == 7").await;
        deployment.wait_until_ready().await;
        deployment
    }

    async fn wait_until_ready(&self) {
        for service in &self.services {
            eventually_async(DEADLINE, "the service is ready", || service.is_ready()).await;
        }
    }

    /// Waits until a query returns at least one series.
    async fn wait_for_series(&self, expression: &str) {
        eventually_async(SCRAPE_DEADLINE, expression, || async {
            match self.prometheus.query(expression).await {
                Ok(series) if !series.is_empty() => Ok(()),
                result => Err(format!("{result:?}")),
            }
        })
        .await;
    }

    /// Waits until all nodes have the lock of the current order.
    async fn wait_until_locked(&self) {
        eventually(DEADLINE, "all nodes have the lock", || {
            self.fleet.nodes_with(KEY) == 5
        })
        .await;
    }

    /// `promtool` accepts the format of `/metrics` and the names of the metrics.
    async fn check_metrics_page(&self) {
        let page = self.services[0].metrics().await;
        let format = page.header("Content-Type");
        assert_eq!(format, Some("text/plain; version=0.0.4; charset=utf-8"));
        run_with_input(promtool().args(["check", "metrics"]), &page.body);
    }

    /// Both processes sell, and one of them hands a lock over from one order to the next.
    async fn sell(&self) {
        for service in &self.services {
            for _ in 0..5 {
                assert_eq!(service.order().await.status, 200);
            }
        }
        let [first, _] = &self.services;
        let no_handover = "lock_handovers_total{name=\"payments::shop::checkout\"} 0\n";
        // A lock is handed over only shortly after it was acquired. So the orders have to be fast.
        let order = || {
            ask(
                &first.address,
                "POST /v1/checkout",
                ORDER_OF_UNKNOWN_PRODUCT,
            )
        };
        eventually_async(DEADLINE, "a lock is handed over", || async {
            let orders = tokio::join!(order(), order(), order(), order());
            let orders = <[Response; 4]>::from(orders);
            assert!(orders.iter().all(|order| order.status == 404), "{orders:?}");
            !first.metrics().await.body.contains(no_handover)
        })
        .await;
        self.wait_for_series("sum(lock_handovers_total) > 0").await;
        self.wait_for_series(r#"sum(payments_requests_total{status="200"}) == 10"#)
            .await;
    }

    /// An order takes long, so its lock is renewed. An order to the other process gives up.
    async fn renew_a_lock(&mut self) {
        let [first, second] = &self.services;
        self.database.lock().await;
        let order = first.send_order().await;
        self.wait_until_locked().await;
        assert_eq!(second.order().await.status, 429);
        self.database.unlock().await;
        assert_eq!(answer(order).await.status, 200);
        self.wait_for_series(r#"sum(lock_renewals_total{outcome="renewed"}) > 0"#)
            .await;
    }

    /// All nodes are flushed during an order to each process, and both orders succeed.
    async fn flush_the_nodes(&mut self) {
        for service in &self.services {
            self.fleet.assert_no_keys(KEY).await;
            self.database.lock().await;
            let order = service.send_order().await;
            self.wait_until_locked().await;
            for node in self.fleet.servers() {
                // Without its voting record, a new node would abstain after the next reconnect.
                let vote = node.get(VOTES).expect("the node votes");
                node.flush();
                node.command::<()>(&["SET", VOTES, &vote]);
            }
            self.database.unlock().await;
            assert_eq!(answer(order).await.status, 200);
        }
        self.wait_for_series(
            r#"ALERTS{alertname="LockLost", reason="taken", alertstate="firing"}"#,
        )
        .await;
    }

    /// Another client overwrites the lock of a running order.
    async fn lose_a_lock(&mut self) {
        let [_, second] = &self.services;
        self.database.lock().await;
        let order = second.send_order().await;
        self.wait_until_locked().await;
        for node in self.fleet.servers() {
            node.command::<()>(&["SET", KEY, "another client", "PX", "60000"]);
        }
        assert_eq!(answer(order).await.status, 500);
        self.database.unlock().await;
        for node in self.fleet.servers() {
            node.command::<()>(&["DEL", KEY]);
        }
        // Each order counts once. The flushed order with `redis = optional` does not count.
        self.wait_for_series("sum(lock_losses_total) == 2").await;
    }

    /// Three of five nodes hang during an order. Its release is not confirmed, and new orders that depend on Redis fail.
    async fn lose_the_quorum(&mut self) {
        let [first, second] = &self.services;
        self.database.lock().await;
        let order = first.send_order().await;
        self.wait_until_locked().await;
        let majority = &self.fleet.servers()[..3];
        majority.iter().for_each(RedisServer::pause);
        self.database.unlock().await;
        assert_eq!(second.order().await.status, 503);
        assert_eq!(answer(order).await.status, 200);
        self.wait_for_series("sum(lock_releases_failed_total) > 0")
            .await;
        self.wait_for_series(r#"ALERTS{alertname="LockQuorumLost", alertstate="pending"}"#)
            .await;
        majority.iter().for_each(RedisServer::resume);
        self.wait_until_ready().await;
    }

    /// A node is killed, and restarts without its data.
    async fn restart_a_node(&self) {
        let node = &self.fleet.servers()[4];
        let name = node.name();
        node.kill();
        self.wait_for_series(&format!(
            r#"ALERTS{{alertname="LockNodeDown", lock_node="{name}", alertstate="pending"}}"#
        ))
        .await;
        node.restart(Disk::Lose).await;
        self.wait_for_series(&format!(
            r#"node:lock_node_up:max{{lock_node="{name}"}} == 1 and on (lock_node) node:lock_node_votes:max == 0"#
        ))
        .await;
    }

    /// Succeeds if a query returns a series with data, now or for the time of the whole test.
    async fn has_data(&self, expression: &str, instant: bool) -> Result<(), String> {
        let series = if instant {
            self.prometheus.query(expression).await?
        } else {
            self.prometheus.query_range(expression, WHOLE_TEST).await?
        };
        if series.iter().any(Series::has_data) {
            Ok(())
        } else {
            Err(format!("no data: {series:?}"))
        }
    }

    async fn check_dashboard(&self) {
        let dashboard = dashboard();
        let queries = queries(&dashboard);
        assert!(queries.len() >= 25, "{}", queries.len());
        for query in queries {
            let what = format!("{}: {}", query.title, query.expression);
            eventually_async(SCRAPE_DEADLINE, &what, || {
                self.has_data(&query.expression, query.instant)
            })
            .await;
        }
        for annotation in list(&dashboard["annotations"]["list"]) {
            let expression = text(&annotation["expr"]);
            eventually_async(SCRAPE_DEADLINE, expression, || {
                self.has_data(expression, false)
            })
            .await;
        }
        for variable in list(&dashboard["templating"]["list"]) {
            if variable["type"] == "query" {
                self.check_variable(text(&variable["query"]["query"])).await;
            }
        }
    }

    /// A variable of the dashboard offers values to select from.
    async fn check_variable(&self, query: &str) {
        let arguments = query.strip_prefix("label_values(");
        let arguments = arguments.and_then(|rest| rest.strip_suffix(')'));
        let (selector, label) = arguments
            .and_then(|arguments| arguments.rsplit_once(", "))
            .unwrap_or_else(|| panic!("expected label_values(selector, label): {query}"));
        let path = format!("label/{label}/values");
        let selector = replace_variables(selector);
        let values = self.prometheus.api(&path, &[("match[]", &selector)]).await;
        let values = values.unwrap_or_else(|error| panic!("{query}: {error}"));
        // Only Kubernetes has namespaces.
        assert_eq!(list(&values).is_empty(), label == "namespace", "{query}");
    }

    async fn check_stores_never_differed(&self) {
        let alert = r#"ALERTS{alertname="LockStoresDiffer", alertstate="firing"}"#;
        let series = self.prometheus.query_range(alert, WHOLE_TEST).await;
        assert_eq!(series, Ok(Vec::new()));
    }

    /// Prometheus evaluates every rule without an error, and every recording rule has data.
    async fn check_rules(&self) {
        let groups = self.prometheus.api("rules", &[]).await;
        let groups = groups.expect("Prometheus lists its rules");
        let mut evaluated = 0;
        for group in list(&groups["groups"]) {
            for rule in list(&group["rules"]) {
                assert_eq!(rule["health"], "ok", "{rule}");
                evaluated += 1;
            }
        }
        let rules = rules();
        assert_eq!(evaluated, rules.len());
        for rule in rules {
            if let Some(name) = rule["record"].as_str() {
                eventually_async(SCRAPE_DEADLINE, name, || self.has_data(name, false)).await;
            } else {
                let result = self.prometheus.query(text(&rule["expr"])).await;
                assert!(result.is_ok(), "{result:?}: {rule}");
            }
        }
    }
}

/// Starts Prometheus with the example configuration, but with the addresses of this test and two scrapes per second.
async fn start_prometheus(
    services: &[Service; 2],
    fleet: &Fleet,
    exporter: &RedisExporter,
) -> Prometheus {
    let directory = TempDir::with_prefix("lock-tests-").expect("a temporary directory");
    let rules = directory.path().join("rules");
    std::fs::create_dir(&rules).expect("the folder is writable");
    for rule in files("rules") {
        let name = rule.file_name().expect("the path has a file name");
        std::fs::copy(&rule, rules.join(name)).expect("the folder is writable");
    }
    let [first, second] = services;
    let changes: [(&str, &str); 7] = [
        ("scrape_interval: 15s", "scrape_interval: 500ms"),
        ("scrape_timeout: 5s", "scrape_timeout: 500ms"),
        ("evaluation_interval: 15s", "evaluation_interval: 500ms"),
        ("127.0.0.1:8081", &first.address),
        ("127.0.0.1:8082", &second.address),
        ("127.0.0.1:9121", &exporter.address()),
        // There is no Alertmanager.
        ("targets: [\"127.0.0.1:9093\"]", "targets: []"),
    ];
    let changes = changes.map(|(from, to)| (from.to_owned(), to.to_owned()));
    let nodes = (7001..).zip(fleet.servers());
    let nodes = nodes.map(|(port, node)| (format!("127.0.0.1:{port}"), node.name()));
    let mut configuration = read(&repository("deploy/prometheus/prometheus.yml"));
    for (from, to) in changes.into_iter().chain(nodes) {
        assert_eq!(configuration.matches(&from).count(), 1, "{from}");
        configuration = configuration.replace(&from, &to);
    }
    Prometheus::start(directory, &configuration).await
}

#[tokio::test]
async fn a_process_with_another_prefix_pages() {
    let fleet = Fleet::start(1);
    let folder = TempDir::with_prefix("lock-tests-").expect("a temporary directory");
    let start = |prefix| {
        let mut command = example("payments");
        command.env("LOCK_NODES", fleet.lock_nodes());
        command.env("LOCK_PREFIX", prefix);
        Service::from_command(command, folder.path(), &[])
    };
    let services = [start("shop:").await, start("store:").await];
    let exporter = RedisExporter::start().await;
    let prometheus = start_prometheus(&services, &fleet, &exporter).await;
    let firing = r#"ALERTS{alertname="LockStoresDiffer", alertstate="firing"}"#;
    eventually_async(3 * SCRAPE_DEADLINE, firing, || async {
        let series = prometheus.query(firing).await;
        series.is_ok_and(|series| !series.is_empty())
    })
    .await;
}

/// This test keeps the machine busy with nine processes.
mod heavy {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn dashboard_and_rules_have_data_after_every_failure() {
        let mut deployment = Deployment::start().await;
        deployment.sell().await;
        deployment.check_metrics_page().await;
        deployment.renew_a_lock().await;
        deployment.flush_the_nodes().await;
        deployment.lose_a_lock().await;
        deployment.lose_the_quorum().await;
        deployment.restart_a_node().await;
        deployment.check_dashboard().await;
        deployment.check_rules().await;
        deployment.check_stores_never_differed().await;
    }
}

//! A service of `examples/card-payments` with its servers, and its client.
//!
//! A payment is named `customer:key`. The last digit of the customer is 1 for a balance, 2 for a provider with keys, and 3 for one without.

use super::provider::{Provider, id};
use lock_tests::http::{try_answer, try_send};
use lock_tests::port::ReservedPort;
use lock_tests::processes::{Peer, example};
use lock_tests::{DEADLINE, Fleet, Postgres, RedisServer, eventually_async};
use sqlx::PgPool;
use std::process::Stdio;
use std::time::Duration;
use tokio::time::timeout;

/// The status and the body.
pub(crate) type Answer = (u16, String);

const PROBE: &str = "1000002:probe";

/// The servers that all services of a test share.
pub(crate) struct Backend {
    pub(crate) fleet: Fleet,
    pub(crate) provider: Provider,
    pub(crate) postgres: Postgres,
    pub(crate) db: PgPool,
}

impl Backend {
    pub(crate) async fn start(nodes: usize) -> Self {
        let schema = include_str!("../../../examples/card-payments/schema.sql");
        Self::with_tables(nodes, &[schema, include_str!("hold.sql")].concat()).await
    }

    pub(crate) async fn with_tables(nodes: usize, tables: &str) -> Self {
        let postgres = Postgres::start();
        postgres.query(tables);
        Self {
            fleet: Fleet::of((0..nodes).map(|_| RedisServer::options().also_permitted("+scan"))),
            provider: Provider::start().await,
            db: PgPool::connect(&postgres.url()).await.unwrap(),
            postgres,
        }
    }

    pub(crate) fn service(&self, framework: &'static str) -> Service {
        // Only tests with several nodes freeze some of them, and then wait for this time.
        let node_timeout_ms = if self.fleet.servers().len() == 1 {
            5000
        } else {
            2000
        };
        let port = ReservedPort::new();
        let name = port.address().port();
        let database = format!("{}&application_name={name}", self.postgres.url());
        Service {
            framework,
            port,
            variables: vec![
                ("PROVIDER", self.provider.address.clone()),
                ("NO_PROXY", "127.0.0.1".to_owned()),
                ("DATABASE_URL", database),
                ("LOCK_NODES", self.fleet.lock_nodes()),
                ("LOCK_ACCEPT", "no-prefix".to_owned()),
                ("LOCK_NODE_TIMEOUT_MS", node_timeout_ms.to_string()),
            ],
        }
    }

    /// Stops the payments of this process halfway: a card after its charge, and a balance before its commit.
    pub(crate) fn hold(&self, service: &Service, pid: u32) {
        self.provider.hold(Some(pid));
        let name = service.port.address().port();
        self.postgres
            .query(&format!("INSERT INTO held VALUES ('{name}')"));
    }

    pub(crate) fn release(&self) {
        self.provider.hold(None);
        self.postgres.query("DELETE FROM held");
    }

    pub(crate) async fn until_held(&self, payments: usize) {
        let asleep = "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        eventually_async(4 * DEADLINE, "the payments are halfway", || async {
            let debits = sqlx::query(asleep).fetch_all(&self.db).await.unwrap();
            debits.len() + self.provider.held() >= payments
        })
        .await;
    }

    pub(crate) async fn booking(&self, payment: &str) -> Option<String> {
        let receipt = sqlx::query_scalar(
            "SELECT outcome FROM payments WHERE id = $1 AND outcome IS NOT NULL",
        );
        let receipt = receipt.bind(id(payment)).fetch_optional(&self.db);
        receipt.await.unwrap()
    }

    /// The answer is the booked receipt. Unless the payment is from the balance, that receipt has its only charge.
    pub(crate) async fn assert_paid_once(&self, payment: &str, answer: Option<Answer>) {
        let Some((200, receipt)) = answer else {
            panic!("{payment}: {answer:?}");
        };
        let booking = self.booking(payment).await;
        assert_eq!(booking.as_ref(), Some(&receipt), "{payment}");
        let charges = self.provider.charges(payment).into_iter();
        let charges: Vec<_> = charges.map(|n| format!(r#"{{"charge":{n}}}"#)).collect();
        let expected = Vec::from_iter((!payment.contains("1:")).then_some(receipt));
        assert_eq!(charges, expected, "{payment}");
    }

    /// Lowers the times of all payments and marks, and ends the locks of payments. After six hours, the provider has lost its keys.
    pub(crate) async fn let_minutes_pass(&self, minutes: u32) {
        if minutes >= 360 {
            self.provider.expire_keys();
        }
        let (interval, millis) = (
            format!("interval '{minutes} minutes'"),
            u64::from(minutes) * 60_000,
        );
        let marks = format!(
            "UPDATE lock_claims_v1 SET receipt_ends_ms = receipt_ends_ms - {millis} WHERE receipt_ends_ms > 0"
        );
        let rows =
            format!("UPDATE payments SET created = created - {interval}, due = due - {interval}");
        for earlier in [marks, rows] {
            // It can meet a deadlock, or a connection from before a crash.
            eventually_async(4 * DEADLINE, "time passes", || {
                sqlx::query(sqlx::AssertSqlSafe(&*earlier)).execute(&self.db)
            })
            .await;
        }
        self.expire("pay*");
    }

    /// Deletes keys, so that a test does not have to wait until they expire.
    pub(crate) fn expire(&self, pattern: &str) {
        for server in self.fleet.servers() {
            for key in server.keys(pattern) {
                let _: u64 = server.command(&["DEL", &key]);
            }
        }
    }

    /// Waits until the job has closed the payment, and returns its outcome.
    pub(crate) async fn until_closed(&self, payment: &str) -> String {
        eventually_async(6 * DEADLINE, payment, || self.booking(payment)).await
    }

    /// Runs `lockctl` as the runbook does, and returns its status and its output.
    pub(crate) fn lockctl(&self, arguments: &[&str]) -> (Option<i32>, String) {
        let mut command = lock_tests::processes::lockctl::command();
        command.args(arguments).envs([
            ("LOCK_NODES", self.fleet.lock_nodes()),
            ("LOCK_ACCEPT", "no-prefix".to_owned()),
            ("LOCK_NODE_TIMEOUT_MS", "5000".to_owned()),
            ("LOCK_DATABASE", self.postgres.url()),
        ]);
        let output = command.output().unwrap();
        (
            output.status.code(),
            String::from_utf8(output.stdout).unwrap(),
        )
    }

    /// The keys that an operator sees as in doubt.
    pub(crate) async fn in_doubt(&self) -> Vec<String> {
        let locks = self.fleet.patient_manager().await;
        let locks = locks.with_database(&self.db);
        let listing = locks.list("pay:", 10_000).await.unwrap();
        assert!(!listing.is_truncated);
        let doubtful = listing.locks.iter().filter(|lock| lock.doubt.is_some());
        doubtful.map(|lock| lock.key.to_string()).collect()
    }
}

/// It keeps its address when its process is replaced.
pub(crate) struct Service {
    framework: &'static str,
    port: ReservedPort,
    /// A later one replaces an earlier one.
    pub(crate) variables: Vec<(&'static str, String)>,
}

impl Service {
    pub(crate) fn address(&self) -> String {
        self.port.address().to_string()
    }

    /// Returns when the process can make payments.
    pub(crate) async fn start(&self) -> Peer {
        self.start_with_log(Stdio::inherit()).await
    }

    pub(crate) async fn start_with_log(&self, log: Stdio) -> Peer {
        let mut command = match self.framework {
            "axum" => example("early_axum_service"),
            "released" => {
                std::process::Command::new(crate::released::released("examples/early_axum_service"))
            }
            other => example(&format!("{other}_service")),
        };
        command
            .stderr(log)
            .envs(self.variables.clone())
            .env("LISTEN", self.address());
        let process = Peer::start(command);
        eventually_async(2 * DEADLINE, "a payment succeeds", || async {
            self.status(PROBE, 1).await == Some(200)
        })
        .await;
        process
    }

    /// Waits until new requests get no answer. Until then, none gets 503.
    pub(crate) async fn until_closed(&self) {
        eventually_async(DEADLINE, "the server closes", || async {
            // tonic keeps its port open, but accepts no connection.
            let status = timeout(Duration::from_secs(1), self.status(PROBE, 1)).await;
            assert_ne!(status, Ok(Some(503)));
            !matches!(status, Ok(Some(_)))
        })
        .await;
    }

    pub(crate) async fn status(&self, payment: &str, cents: u32) -> Option<u16> {
        Some(self.pay(payment, cents).await?.0)
    }

    /// Returns `None` if the connection ends without an answer. Dropping the future hangs up.
    pub(crate) async fn pay(&self, payment: &str, cents: u32) -> Option<Answer> {
        let (customer, key) = payment.split_once(':').unwrap();
        let address = self.address();
        if self.framework == "tonic" {
            let mut client = example("tonic_client");
            client.args([&address, customer, key, &cents.to_string()]);
            let (_, lines) = Peer::start(client).finish().await;
            let (status, body) = lines.first()?.split_once(' ').unwrap();
            return Some((status.parse().unwrap(), body.to_owned()));
        }
        let headers = format!("Authorization: {customer}\r\nIdempotency-Key: {key}\r\n");
        let order = format!(r#"{{"cents":{cents}}}"#);
        let stream = try_send(&address, "POST /pay", &headers, &order)
            .await
            .ok()?;
        // actix only drops a handler if its connection is reset.
        socket2::SockRef::from(&stream)
            .set_linger(Some(Duration::ZERO))
            .ok()?;
        // A test may hold the charge for longer than `try_answer` waits.
        timeout(3 * DEADLINE, stream.readable()).await.ok()?.ok()?;
        let response = try_answer(stream).await.ok()?;
        if response.status == 429 {
            assert_eq!(response.header("retry-after"), Some("1"));
        }
        Some((response.status, response.body))
    }

    /// Repeats a payment while its answer asks for that.
    pub(crate) async fn retry(&self, payment: &str) -> Option<Answer> {
        let answer = eventually_async(4 * DEADLINE, "a retry gets an answer", || async {
            let answer = self.pay(payment, 500).await;
            answer.filter(|(status, _)| ![429, 503].contains(status))
        });
        Some(answer.await)
    }
}

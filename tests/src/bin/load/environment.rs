//! Starts five Redis nodes, a PostgreSQL database and two services, runs k6, and stops everything.

use crate::comparison::ShopData;
use crate::faults::{Fault, plan};
use crate::orders::{self, Order};
use crate::settings::{INITIAL_STOCK, SCARCE_PRODUCT, SCARCE_STOCK, Settings};
use lock_tests::processes::{Peer, k6};
use lock_tests::{DEADLINE, Fleet, Payments, Postgres, RedisServer, eventually_async};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant, SystemTime};
use tokio::time::sleep_until;

pub(crate) const NODES: usize = 5;
const SERVICES: usize = 2;

/// The k6 script that simulates the customers.
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/k6/checkout.js");

/// The file to which k6 writes a line for each order.
const ORDERS_FILE: &str = "orders.txt";

/// How long k6 may run past the planned end of the load, to wait for outstanding responses.
const EXTRA_TIME: Duration = Duration::from_mins(1);

pub(crate) struct Environment {
    pub(crate) fleet: Fleet,
    pub(crate) services: Vec<Payments>,
    database: Postgres,
    began: Instant,
}

/// The result of a load test.
pub(crate) struct Run {
    pub(crate) orders: Vec<Order>,
    pub(crate) faults: Vec<Fault>,
    /// The exit status of k6.
    pub(crate) status: ExitStatus,
    pub(crate) summary: Vec<String>,
    pub(crate) initial: BTreeMap<i64, i64>,
    pub(crate) shop: ShopData,
    /// The keys, other than voting records, that remain on the nodes after all locks should have expired.
    pub(crate) keys_left: Vec<String>,
    pub(crate) versions: Versions,
}

pub(crate) struct Versions {
    pub(crate) redis: String,
    pub(crate) database: String,
    pub(crate) k6: String,
}

pub(crate) async fn run(settings: &Settings) -> Run {
    let mut environment = Environment::start(settings).await;
    let initial = environment.add_products(settings.products);
    let (status, summary, orders, faults) = environment.load(settings).await;
    for service in &mut environment.services {
        service.stop().await;
    }
    Run {
        orders,
        faults,
        status,
        summary,
        initial,
        shop: ShopData::read(&environment.database),
        keys_left: environment.keys_left().await,
        versions: environment.versions(),
    }
}

fn log_files(directory: &Path) -> Vec<PathBuf> {
    let file = |service| directory.join(format!("service-{service}.log"));
    (1..=SERVICES).map(file).collect()
}

impl Environment {
    /// Starts the nodes, the database and the services, and waits until the services are ready.
    async fn start(settings: &Settings) -> Self {
        let nodes = (0..NODES).map(|_| RedisServer::options().append_only("everysec"));
        for file in log_files(&settings.output)
            .iter()
            .chain([&settings.output.join(ORDERS_FILE)])
        {
            // Removes the files of an earlier run, because new lines are appended.
            std::fs::remove_file(file).ok();
        }
        let mut fleet = Fleet::of(nodes);
        if settings.chaos {
            fleet = fleet.behind_proxies();
        }
        let database = Postgres::start();
        let locks = (!settings.without_locks).then(|| fleet.lock_nodes());
        let service = |log: &PathBuf| {
            let service = Payments::new(database.url(), locks.clone(), SCARCE_STOCK, log);
            if settings.transaction {
                service
            } else {
                service.lock_only()
            }
        };
        let mut services: Vec<_> = log_files(&settings.output).iter().map(service).collect();
        for service in &mut services {
            service.start().await;
            let ready = || async {
                match service.is_ready().await {
                    Ok(true) => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            };
            eventually_async(DEADLINE, "a service is ready", ready).await;
        }
        Self {
            fleet,
            services,
            database,
            began: Instant::now(),
        }
    }

    /// Adds products with enough stock not to sell out. Returns the initial stock of each product, including
    /// [`SCARCE_PRODUCT`].
    fn add_products(&self, products: u32) -> BTreeMap<i64, i64> {
        self.database.query(&format!(
            "INSERT INTO products SELECT id, {INITIAL_STOCK} FROM generate_series(1, {products}) AS id"
        ));
        let plenty = (1..=products).map(|id| (i64::from(id), i64::from(INITIAL_STOCK)));
        plenty
            .chain([(SCARCE_PRODUCT, i64::from(SCARCE_STOCK))])
            .collect()
    }

    async fn load(
        &mut self,
        settings: &Settings,
    ) -> (ExitStatus, Vec<String>, Vec<Order>, Vec<Fault>) {
        let record = settings.output.join(ORDERS_FILE);
        let log = settings.output.join("k6.log");
        let errors = File::create(&log);
        let errors = errors.unwrap_or_else(|error| panic!("{}: {error}", log.display()));
        let mut command = k6();
        command
            .args([
                "--quiet",
                "--no-color",
                "--log-format",
                "raw",
                "--console-output",
            ])
            .arg(&record)
            .arg(SCRIPT)
            .stderr(errors)
            .envs(self.k6_variables(settings));
        let wall = SystemTime::now();
        self.began = Instant::now();
        let mut customers = Peer::start(command);
        let mut faults = Vec::new();
        if settings.chaos {
            for planned in plan(settings.ramp(), settings.hold) {
                faults.push(self.inject(planned).await);
            }
        }
        let rest = settings.duration().saturating_sub(self.began.elapsed());
        let (status, summary) = customers.finish_within(rest + EXTRA_TIME).await;
        let lines = std::fs::read_to_string(&record)
            .unwrap_or_else(|error| panic!("k6: {status}, {error}, see {}", log.display()));
        let orders = orders::read(&lines, wall).unwrap_or_else(|error| panic!("{error}"));
        (status, summary, orders, faults)
    }

    fn k6_variables(&self, settings: &Settings) -> Vec<(&'static str, String)> {
        let services: Vec<_> = self.services.iter().map(Payments::url).collect();
        let products = (1..=i64::from(settings.products)).chain([SCARCE_PRODUCT]);
        let products: Vec<_> = products.map(|id| id.to_string()).collect();
        let millis = |time: Duration| format!("{}ms", time.as_millis());
        vec![
            ("VUS", settings.vus.to_string()),
            ("RAMP", millis(settings.ramp())),
            ("HOLD", millis(settings.hold)),
            ("BASE_URLS", services.join(",")),
            ("PRODUCTS", products.join(",")),
            ("SCARCE", SCARCE_PRODUCT.to_string()),
            ("CHAOS", u8::from(settings.chaos).to_string()),
            ("RECORD", "1".to_owned()),
        ]
    }

    /// Begins and ends a fault at the planned times. Returns the fault with its actual start and end.
    async fn inject(&mut self, planned: Fault) -> Fault {
        let Fault { kind, from, to } = planned;
        let name = kind.name();
        sleep_until((self.began + from).into()).await;
        let from = self.began.elapsed();
        kind.begin(self);
        println!("after {:.1} s: {name}", from.as_secs_f64());
        sleep_until((self.began + to).into()).await;
        kind.end(self).await;
        let to = self.began.elapsed();
        println!("after {:.1} s: no longer {name}", to.as_secs_f64());
        Fault { kind, from, to }
    }

    /// Waits up to [`DEADLINE`] for the locks of killed processes to expire, and returns the remaining keys other than
    /// voting records.
    async fn keys_left(&self) -> Vec<String> {
        let end = Instant::now() + DEADLINE;
        loop {
            let keys = self.keys();
            if keys.is_empty() || Instant::now() > end {
                return keys;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    fn keys(&self) -> Vec<String> {
        let keys = self.fleet.servers().iter().flat_map(|server| {
            let node = server.name();
            let keys = server.keys("*").into_iter();
            keys.filter(|key| !lock_tests::fleet::is_server_key(key))
                .map(move |key| format!("{node}: {key}"))
        });
        keys.collect()
    }

    fn versions(&self) -> Versions {
        let info: redis::InfoDict = self.fleet.servers()[0].command(&["INFO", "server"]);
        let k6 = Command::new(k6().get_program()).arg("version").output();
        let k6 = k6.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
        let k6 = k6.unwrap_or_default();
        Versions {
            redis: info.get("redis_version").unwrap_or_default(),
            database: self.database.query("SHOW server_version"),
            k6: k6.split_whitespace().nth(1).unwrap_or_default().to_owned(),
        }
    }
}

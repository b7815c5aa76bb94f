//! Three services and one Redis book a thousand payments, while the services, Redis and PostgreSQL fail.
//! The third service has `redis = optional`.

mod outage;

use crate::released::released;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use lock_tests::http::try_ask;
use lock_tests::port::ReservedPort;
use lock_tests::processes::{Peer, example};
use lock_tests::{DEADLINE, Disk, Postgres, RedisServer, eventually};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const PAYMENTS: usize = 1000;

#[derive(Clone, Copy)]
enum Fault {
    Kill,
    Freeze,
    Flush,
    Restart,
    Crash,
}

const FAULTS: [Fault; 12] = {
    use Fault::{Crash, Flush, Freeze, Kill, Restart};
    [
        Kill, Flush, Freeze, Restart, Kill, Crash, Flush, Freeze, Kill, Restart, Flush, Freeze,
    ]
};

#[derive(Clone, Copy, PartialEq)]
enum Setup {
    Direct,
    Pooler,
    /// The second service is the last release. It is killed and frozen too.
    BothVersions,
}

struct Storm {
    redis: RedisServer,
    database: String,
    setup: Setup,
    ports: [ReservedPort; 3],
    /// The answers with the status 200.
    answers: RefCell<BTreeMap<usize, Vec<String>>>,
    /// Requests that a fault has ended halfway.
    interrupted: Cell<usize>,
}

impl Storm {
    async fn start(&self, service: usize) -> Peer {
        let (version, mut command) = if self.setup == Setup::BothVersions && service == 1 {
            ("released", Command::new(released("examples/storm_service")))
        } else {
            ("current", example("storm_service"))
        };
        command
            .env("PGAPPNAME", version)
            .env("LISTEN", self.ports[service].address().to_string())
            .env("DATABASE_URL", &self.database)
            .env("LOCK_NODES", self.redis.url())
            .env("LOCK_ACCEPT", "no-prefix")
            .envs((service == 2).then_some(("OPTIONAL", "1")))
            .envs((self.setup == Setup::Pooler).then_some(("POOLER", "yes")));
        let mut process = Peer::start(command);
        process.expect("listening").await;
        process
    }

    /// Tries one service after the other, until one has a receipt.
    async fn pay(&self, payment: usize, first: usize) {
        let (request, began) = (format!("POST /pay/{payment}"), Instant::now());
        for port in self.ports.iter().cycle().skip(first) {
            let answer = try_ask(&port.address().to_string(), &request, "").await;
            match answer {
                Ok(answer) if answer.status == 200 => {
                    let mut answers = self.answers.borrow_mut();
                    return answers.entry(payment).or_default().push(answer.body);
                }
                Ok(ref answer) if answer.status == 500 => {
                    assert!(!answer.body.contains("prepared statement"), "{answer:?}");
                    self.interrupted.set(self.interrupted.get() + 1);
                }
                _ => {}
            }
            assert!(began.elapsed() < 10 * DEADLINE, "{request}: {answer:?}");
            sleep(Duration::from_millis(50)).await;
        }
    }

    async fn cause_faults(&self, postgres: &mut Postgres, processes: &mut [Peer]) {
        for (turn, fault) in FAULTS.into_iter().enumerate() {
            let (service, after) = (turn % 3, (turn + 1) * PAYMENTS / (FAULTS.len() + 2));
            let is_due = || self.answers.borrow().len() >= after;
            eventually(10 * DEADLINE, "more payments are booked", is_due).await;
            match fault {
                Fault::Kill => {
                    processes[service].kill();
                    processes[service] = self.start(service).await;
                }
                Fault::Freeze => {
                    processes[service].pause();
                    // Its locks expire, and others claim its rows.
                    sleep(Duration::from_millis(1500)).await;
                    processes[service].resume();
                }
                Fault::Flush => self.redis.flush(),
                Fault::Restart => self.redis.restart(Disk::Lose).await,
                Fault::Crash => {
                    postgres.crash();
                    // A service cannot start before the pooler has connected again.
                    self.pay(0, 0).await;
                }
            }
        }
    }
}

async fn run(setup: Setup) {
    let mut postgres = Postgres::start();
    postgres.query(
        "CREATE TABLE ledger (account int, payment int, rows_before bigint, id bigserial, \
         version text DEFAULT current_setting('application_name'))",
    );
    let pooler = (setup == Setup::Pooler).then(|| postgres.pooler(12));
    let storm = Storm {
        redis: RedisServer::start(),
        database: pooler.as_ref().map_or(postgres.url(), |it| it.url.clone()),
        setup,
        ports: [(); 3].map(|()| ReservedPort::new()),
        answers: RefCell::default(),
        interrupted: Cell::new(0),
    };
    let mut processes = join_all((0..3).map(|service| storm.start(service))).await;
    let clients = stream::iter(0..PAYMENTS).for_each_concurrent(16, async |payment| {
        join_all((0..3).map(|service| storm.pay(payment, service))).await;
    });
    tokio::join!(clients, storm.cause_faults(&mut postgres, &mut processes));

    let counts = "SELECT count(*), count(DISTINCT payment), count(DISTINCT (account, rows_before)) FROM ledger";
    assert_eq!(postgres.query(counts), "1000|1000|1000");
    if setup == Setup::BothVersions {
        let versions = postgres.query("SELECT DISTINCT version FROM ledger ORDER BY version");
        assert_eq!(versions, "current\nreleased");
    }
    let booked = postgres.query("SELECT id FROM ledger ORDER BY payment");
    for (payment, id) in booked.lines().enumerate() {
        let answers = &storm.answers.borrow()[&payment];
        let are_equal = answers.len() >= 3 && answers.iter().all(|answer| answer == id);
        assert!(are_equal, "payment {payment} is row {id}: {answers:?}");
    }
    println!("{} requests were interrupted", storm.interrupted.get());
    assert!(storm.interrupted.get() > 0);
}

mod heavy {
    use super::{Setup, run};

    #[tokio::test]
    async fn each_payment_is_booked_once() {
        run(Setup::Direct).await;
    }

    #[tokio::test]
    async fn each_payment_is_booked_once_behind_pgbouncer() {
        run(Setup::Pooler).await;
    }

    mod together {
        #[tokio::test]
        async fn both_versions_share_the_table_and_book_each_payment_once() {
            super::run(super::Setup::BothVersions).await;
        }
    }
}

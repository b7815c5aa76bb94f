//! Three services with `redis = optional` book a thousand payments, while their one Redis fails. No call may fail because of that.

use super::PAYMENTS;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use lock_tests::http::try_ask;
use lock_tests::port::ReservedPort;
use lock_tests::processes::{Peer, example};
use lock_tests::{DEADLINE, Disk, Mode, Postgres, Proxy, RedisServer, eventually};
use std::cell::RefCell;
use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq)]
enum Setup {
    Direct,
    Pooler,
    NoRedis,
}

async fn run(setup: Setup) {
    let postgres = Postgres::start();
    postgres
        .query("CREATE TABLE ledger (account int, payment int, rows_before bigint, id bigserial)");
    let pooler = (setup == Setup::Pooler).then(|| postgres.pooler(12));
    let (redis, ports) = (RedisServer::start(), [(); 3].map(|()| ReservedPort::new()));
    let link = Proxy::start(&redis);
    let start = async |(port, nodes): (&ReservedPort, String)| {
        let mut command = example("storm_service");
        command
            .env("LISTEN", port.address().to_string())
            .env(
                "DATABASE_URL",
                pooler.as_ref().map_or(postgres.url(), |it| it.url.clone()),
            )
            .env(
                "LOCK_NODES",
                if setup == Setup::NoRedis {
                    "memory()"
                } else {
                    &nodes
                },
            )
            .env("LOCK_ACCEPT", "no-prefix")
            .envs([("OPTIONAL", "8"), ("LOCK_MAX_TTL", "8s")])
            .envs(pooler.as_ref().map(|_| ("POOLER", "yes")));
        let mut process = Peer::start(command);
        process.expect("listening").await;
        process
    };
    let _processes = join_all(
        ports
            .iter()
            .zip([link.url(), redis.url(), redis.url()])
            .map(start),
    )
    .await;

    let answers = RefCell::new(BTreeMap::<usize, Vec<String>>::new());
    let pay = async |payment: usize, port: &ReservedPort| loop {
        let request = format!("POST /pay/{payment}");
        let answer = try_ask(&port.address().to_string(), &request, "")
            .await
            .unwrap();
        assert!([200, 429].contains(&answer.status), "{answer:?}");
        if answer.status == 200 {
            return answers
                .borrow_mut()
                .entry(payment)
                .or_default()
                .push(answer.body);
        }
    };
    let clients = stream::iter(0..PAYMENTS).for_each_concurrent(16, async |payment| {
        join_all(ports.iter().map(|port| pay(payment, port))).await;
    });
    let faults = async {
        for step in 1..9 {
            let is_due = || answers.borrow().len() >= step * PAYMENTS / 10;
            eventually(10 * DEADLINE, "more payments are booked", is_due).await;
            match step {
                1 => link.set(Mode::Blackhole),
                2 => link.set(Mode::Pass),
                3 => redis.pause(),
                4 => redis.resume(),
                6 => redis.kill(),
                7 => redis.restart(Disk::Lose).await,
                _ => redis.flush(),
            }
        }
    };
    tokio::join!(clients, faults);

    let counts = "SELECT count(*), count(DISTINCT payment), count(DISTINCT (account, rows_before)) FROM ledger";
    assert_eq!(postgres.query(counts), "1000|1000|1000");
    let booked = postgres.query("SELECT id FROM ledger ORDER BY payment");
    for (payment, id) in booked.lines().enumerate() {
        assert_eq!(answers.borrow()[&payment], [id; 3], "payment {payment}");
    }
}

mod heavy {
    use super::{Setup, run};

    #[tokio::test]
    async fn no_call_fails_because_of_redis() {
        run(Setup::Direct).await;
    }

    #[tokio::test]
    async fn no_call_fails_because_of_redis_behind_pgbouncer() {
        run(Setup::Pooler).await;
    }

    #[tokio::test]
    async fn no_call_fails_with_no_redis_at_all() {
        run(Setup::NoRedis).await;
    }
}

//! The axum handler of `docs/guide/payments.md`, in a process of its own.

use super::{BALANCE, account_with_100_cents, start_program};
use crate::transactions::*;
use lock_tests::http::{answer, try_send};
use lock_tests::processes::Peer;
use lock_tests::{DEADLINE, Fleet, eventually_async};
use tokio::net::TcpStream;

const KEY: &str = "00000000-0000-0000-0000-000000000001";
const OTHER_KEY: &str = "00000000-0000-0000-0000-000000000002";

struct Service {
    process: Peer,
    address: String,
}

impl Service {
    async fn start(fleet: &Fleet, postgres: &Postgres) -> Self {
        let mut process = start_program("purchase_service", fleet, postgres, &[]);
        let address = process.line().await;
        Self { process, address }
    }

    async fn send(&self, key: &str, cents: u32) -> TcpStream {
        let header = format!("Idempotency-Key: {key}\r\n");
        let body = format!(r#"{{"cents": {cents}}}"#);
        try_send(&self.address, "POST /purchase", &header, &body)
            .await
            .unwrap()
    }

    /// Retries a busy account or an outage, as a client does.
    async fn final_status(&self, key: &str, cents: u32) -> u16 {
        eventually_async(2 * DEADLINE, "the status is final", || async {
            let status = answer(self.send(key, cents).await).await.status;
            (status != 429 && status != 503).then_some(status)
        })
        .await
    }

    /// Starts a debit, which waits between its two writes until the returned transaction ends.
    async fn halfway(
        &self,
        postgres: &Postgres,
        db: &PgPool,
    ) -> (TcpStream, sqlx::PgTransaction<'static>) {
        let mut gate = db.begin().await.unwrap();
        sqlx::raw_sql("LOCK accounts IN SHARE MODE")
            .execute(&mut *gate)
            .await
            .unwrap();
        let client = self.send(KEY, 60).await;
        until(postgres, WAITING, "1").await;
        (client, gate)
    }
}

#[tokio::test]
async fn each_outcome_has_its_status() {
    let (fleet, (mut postgres, _db)) = (Fleet::start(1), account_with_100_cents().await);
    let service = Service::start(&fleet, &postgres).await;
    assert_eq!(service.final_status(KEY, 60).await, 200);

    let quoted = format!("{KEY:?}");
    for (key, cents, status) in [
        (KEY, 60, 200),
        (&quoted, 60, 200),
        (KEY, 10, 422),
        (OTHER_KEY, 60, 402),
        ("", 10, 400),
        ("shop-node-retry-1", 60, 402),
        ("00000000-0000-0000-0000-000000000000", 10, 400),
    ] {
        assert_eq!(service.final_status(key, cents).await, status, "{key}");
    }
    assert_eq!(postgres.query(BALANCE), "40");

    postgres.query("UPDATE accounts SET cents = 70");
    let retry = service.final_status(OTHER_KEY, 60).await;
    assert_eq!(retry, 402, "a decline outlasts a top-up");
    assert_eq!(answer(service.send(KEY, 60).await).await.body, "40");
    assert_eq!(postgres.query(BALANCE), "70");

    postgres.stop();
    assert_eq!(answer(service.send(KEY, 60).await).await.status, 503);
}

#[tokio::test]
async fn it_responds_with_503_while_redis_is_down() {
    let (fleet, (postgres, _db)) = (Fleet::start(1), account_with_100_cents().await);
    let service = Service::start(&fleet, &postgres).await;
    fleet.servers()[0].kill();
    assert_eq!(answer(service.send(KEY, 60).await).await.status, 503);
    assert_eq!(postgres.query(BALANCE), "100");
}

#[tokio::test]
async fn a_disconnect_rolls_the_debit_back_and_the_retry_debits_once() {
    let (fleet, (postgres, db)) = (Fleet::start(1), account_with_100_cents().await);
    let service = Service::start(&fleet, &postgres).await;
    let (client, gate) = service.halfway(&postgres, &db).await;
    drop(client);
    fleet.assert_no_keys("account:7").await;

    gate.rollback().await.unwrap();
    let open = "SELECT count(*) FROM pg_stat_activity WHERE backend_xid IS NOT NULL";
    until(&postgres, open, "0").await;
    assert_eq!(postgres.query(BALANCE), "100");
    assert_eq!(service.final_status(KEY, 60).await, 200);
    assert_eq!(postgres.query(BALANCE), "40");
}

#[tokio::test]
async fn a_debit_finishes_through_a_rollout() {
    let (fleet, (postgres, db)) = (Fleet::start(1), account_with_100_cents().await);
    let mut old = Service::start(&fleet, &postgres).await;
    let new = Service::start(&fleet, &postgres).await;
    let (client, gate) = old.halfway(&postgres, &db).await;
    old.process.terminate();
    assert_eq!(answer(new.send(KEY, 60).await).await.status, 429);

    gate.rollback().await.unwrap();
    assert_eq!(answer(client).await.status, 200);
    assert!(old.process.finish().await.0.success());
    assert_eq!(postgres.query(BALANCE), "40");
    assert_eq!(new.final_status(KEY, 60).await, 200);
    assert_eq!(postgres.query(BALANCE), "40");
}

#[tokio::test]
async fn a_crash_debits_nothing_and_the_retry_debits_once() {
    let (fleet, (postgres, db)) = (Fleet::start(1), account_with_100_cents().await);
    let mut crashed = Service::start(&fleet, &postgres).await;
    let (_client, gate) = crashed.halfway(&postgres, &db).await;
    crashed.process.kill();
    gate.rollback().await.unwrap();
    assert_eq!(postgres.query(BALANCE), "100");

    let new = Service::start(&fleet, &postgres).await;
    assert_eq!(new.final_status(KEY, 60).await, 200);
    assert_eq!(postgres.query(BALANCE), "40");
}

#[tokio::test]
async fn a_crash_of_the_database_debits_nothing_and_the_retry_debits_once() {
    let (fleet, (mut postgres, db)) = (Fleet::start(1), account_with_100_cents().await);
    let service = Service::start(&fleet, &postgres).await;
    let (client, _gate) = service.halfway(&postgres, &db).await;
    postgres.crash();
    assert_eq!(answer(client).await.status, 500);
    assert_eq!(postgres.query(BALANCE), "100");

    assert_eq!(service.final_status(KEY, 60).await, 200);
    assert_eq!(postgres.query(BALANCE), "40");
}

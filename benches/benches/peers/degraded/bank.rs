//! The debit of `docs/guide/payments.md` on one account, with the attribute and in plain SQL.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use lock_benches::distance::delayed_postgres;
use lock_runtime::transaction::create_table;
use lock_runtime::{LockManager, distributed_lock};
use lock_tests::{Postgres, Proxy};
use sqlx::{PgConnection, PgPool};

use super::Error;
use super::network::{LATENCY, Network};

static PAYMENTS: AtomicI64 = AtomicI64::new(0);

pub(super) struct Bank {
    /// One for each replica, with sqlx's default settings.
    pools: Vec<PgPool>,
    pub(super) network: Network,
    /// The first replica reaches the database through this proxy.
    pub(super) first_replica: Proxy,
    _postgres: Postgres,
}

impl Bank {
    pub(super) async fn start(nodes: usize, replicas: usize) -> Self {
        let network = Network::start(nodes, replicas, LATENCY).await;
        let mut postgres = Postgres::start();
        postgres.query("ALTER SYSTEM SET max_connections = 600");
        postgres.stop();
        postgres.start_again();
        postgres.query(
            "CREATE TABLE accounts (id bigint PRIMARY KEY, cents bigint);
            CREATE TABLE ledger (payment bigint PRIMARY KEY);
            CREATE TABLE requests (id bigint PRIMARY KEY);
            INSERT INTO accounts SELECT generate_series(0, 999), 1000000",
        );
        let mut urls = vec![delayed_postgres(postgres.socket(), LATENCY); replicas];
        let first_replica = network.intercept(&mut urls[0]);
        let mut pools = Vec::new();
        for url in urls {
            pools.push(PgPool::connect(&url).await.expect("cannot connect"));
        }
        create_table(&pools[0])
            .await
            .expect("cannot create the table");
        let bank = Self {
            pools,
            network,
            first_replica,
            _postgres: postgres,
        };
        for replica in 0..replicas {
            let warm_up = with_lock(bank.payment(replica, Duration::ZERO));
            warm_up.await.expect("a healthy replica cannot pay");
        }
        bank
    }

    pub(super) fn payment(&self, replica: usize, body: Duration) -> Payment {
        Payment {
            locks: self.network.replicas[replica].clone(),
            db: self.pools[replica].clone(),
            id: PAYMENTS.fetch_add(1, Ordering::Relaxed),
            account: self.network.account,
            arrived: Instant::now(),
            body,
        }
    }
}

pub(super) struct Payment {
    locks: LockManager,
    db: PgPool,
    id: i64,
    account: i64,
    arrived: Instant,
    body: Duration,
}

/// Returns how long the payment waited before it got here.
async fn debit(tx: &mut PgConnection, payment: &Payment) -> Result<Duration, Error> {
    let waited = payment.arrived.elapsed();
    let write = sqlx::query("UPDATE accounts SET cents = cents - 1 WHERE id = $1 AND cents >= 1");
    write.bind(payment.account).execute(&mut *tx).await?;
    tokio::time::sleep(payment.body).await;
    let book = sqlx::query("INSERT INTO ledger VALUES ($1)");
    book.bind(payment.id).execute(tx).await?;
    Ok(waited)
}

#[distributed_lock(keys = ["pay:{payment.id}", "account:{payment.account}"], ttl = "8s", wait = "5s", remember = "24h",
    request = &payment.account, manager = payment.locks, database = payment.db, transaction = tx, redis = optional)]
pub(super) async fn with_lock(payment: Payment) -> Result<Duration, Error> {
    debit(tx, &payment).await
}

pub(super) async fn plain_sql(payment: Payment) -> Result<Duration, Error> {
    let mut tx = payment.db.begin().await?;
    let claim = sqlx::query("INSERT INTO requests VALUES ($1)");
    claim.bind(payment.id).execute(&mut *tx).await?;
    let waited = debit(&mut tx, &payment).await?;
    tx.commit().await?;
    Ok(waited)
}

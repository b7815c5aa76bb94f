//! The driver for deadpool-postgres, and a user's own driver for the same pool.

use super::Done;
use super::custom_driver::Db;
use deadpool_postgres::{
    Client, Manager, ManagerConfig, Pool, PoolBuilder, RecyclingMethod, Runtime,
};
use lock_runtime::transaction::{Database, create_table, unprepared};
use lock_runtime::{LockError, LockManager, distributed_lock};
use lock_tests::Postgres;
use lock_tests::drivers::{Connection, Driver, tenants};
use std::assert_matches;
use std::time::Duration;

fn builder(url: &str) -> PoolBuilder {
    builder_with(url, RecyclingMethod::default())
}

fn builder_with(url: &str, recycling_method: RecyclingMethod) -> PoolBuilder {
    // It would also try the host name, although the URL has a socket.
    let config = url.replace("localhost:5432", "").parse().unwrap();
    let recycling = ManagerConfig { recycling_method };
    let manager = Manager::from_config(config, tokio_postgres::NoTls, recycling);
    Pool::builder(manager).runtime(Runtime::Tokio1)
}

fn pool(url: &str, connections: u32) -> Pool {
    builder(url).max_size(connections as usize).build().unwrap()
}

macro_rules! driver {
    ($driver:ident, $pool:ty, $wrap:expr) => {
        struct $driver;

        impl Driver for $driver {
            type Pool = $pool;

            async fn pool(url: &str, connections: u32) -> $pool {
                $wrap(pool(url, connections))
            }

            fn execute(tx: &mut Connection<Self>, sql: String) -> Done<'_> {
                Box::pin(async move {
                    let done = tx.batch_execute(&sql).await;
                    done.map_err(|error| error.to_string())
                })
            }

            fn nested(tx: &mut Connection<Self>, sql: String) -> Done<'_> {
                Box::pin(async move {
                    let done = Self::execute(tx, format!("SAVEPOINT s; {sql}; RELEASE s")).await;
                    if done.is_err() {
                        Self::execute(tx, "ROLLBACK TO s".to_owned()).await?;
                    }
                    done
                })
            }
        }
    };
}

driver!(Deadpool, Pool, std::convert::identity);
driver!(Custom, Db, Db);

lock_tests::driver_tests!(deadpool, Deadpool);
lock_tests::driver_tests!(custom, Custom);

#[tokio::test]
async fn each_pool_is_tracked_and_compared_separately() {
    let [first, second] = [(); 2].map(|()| pool("host=/nonexistent", 1));
    assert_ne!(first.__pool_address(), second.__pool_address());
    assert_eq!(first.__pool_address(), first.clone().__pool_address());

    tenants::each_new_pool_is_compared_and_no_connection_stays_open::<Deadpool>().await;
}

async fn count_sale(client: &Client) -> anyhow::Result<i64> {
    let insert = "INSERT INTO sales DEFAULT VALUES RETURNING id";
    let insert = client.prepare_cached(insert).await?;
    Ok(client.query_one(&insert, &[]).await?.get(0))
}

#[distributed_lock(once_per = "deadpool-sale:{id}", ttl = "30s", database = db, transaction = tx)]
async fn sell(db: Pool, id: u8) -> anyhow::Result<i64> {
    count_sale(tx).await
}

#[distributed_lock(idempotency_key = "deadpool-charge:{id}", remember = "1h", request = (), ttl = "30s", database = db)]
async fn charge(db: Pool, id: u8) -> anyhow::Result<i64> {
    count_sale(&db.get().await?).await
}

#[tokio::test]
async fn a_bare_pool_stores_results_with_and_without_a_transaction() {
    let postgres = Postgres::start();
    postgres.query("CREATE TABLE sales (id bigserial)");
    let db = pool(&postgres.url(), 2);
    create_table(&db).await.unwrap();

    for _ in 0..2 {
        let locks = LockManager::in_memory();
        let sold = tokio::spawn(locks.scope(sell(db.clone(), 7)));
        assert_eq!(sold.await.unwrap().unwrap(), 1);
        assert_eq!(locks.scope(charge(db.clone(), 7)).await.unwrap(), 2);
    }
}

#[distributed_lock(once_per = "deadpool-ticket:{id}", ttl = "30s", database = db, transaction = _tx)]
async fn ticket(db: &Pool, id: u8) -> Result<u64, LockError> {
    Ok(fastrand::u64(..))
}

#[distributed_lock(once_per = "unnamed-ticket:{id}", ttl = "30s", database = unprepared(db), transaction = _tx)]
async fn unnamed_ticket(db: &Pool, id: u8) -> Result<u64, LockError> {
    Ok(fastrand::u64(..))
}

#[distributed_lock(idempotency_key = "unnamed-charge:{id}", remember = "1h", request = (), ttl = "30s", database = unprepared(&db))]
async fn unnamed_charge(db: Pool, id: u8) -> Result<u64, LockError> {
    Ok(fastrand::u64(..))
}

/// Checks that calls with and without a transaction store their results through `unprepared`.
async fn assert_works_unprepared(db: &Pool) {
    create_table(&unprepared(db)).await.unwrap();
    let calls = || {
        let db = db.clone();
        tokio::spawn(LockManager::in_memory().scope(async move {
            let ticket = unnamed_ticket(&db, 1).await.unwrap();
            (ticket, unnamed_charge(db, 1).await.unwrap())
        }))
    };
    assert_eq!(calls().await.unwrap(), calls().await.unwrap());
}

/// Checks that `create_table` fails, and so does a call or its retry in a service without `create_table`.
async fn assert_recommends_unprepared(db: &Pool) {
    let error = create_table(db).await.unwrap_err();
    assert!(error.to_string().contains("`unprepared(&pool)`"), "{error}");

    let calls = LockManager::in_memory().scope(async {
        ticket(db, 1).await?;
        ticket(db, 1).await
    });
    let error = calls.await.unwrap_err();
    assert_matches!(error, LockError::TransactionRefused { .. });
    assert!(error.to_string().contains("`unprepared(&pool)`"), "{error}");
}

#[tokio::test]
async fn a_connection_prepares_each_statement_once_with_each_built_in_recycling_method() {
    let postgres = Postgres::start();
    let runs = "SELECT max(generic_plans + custom_plans) FROM pg_prepared_statements WHERE statement LIKE '%INSERT INTO lock_claims_v1%'";
    let methods = [
        RecyclingMethod::Fast,
        RecyclingMethod::Verified,
        RecyclingMethod::Clean,
    ];
    for method in methods {
        let db = builder_with(&postgres.url(), method)
            .max_size(1)
            .build()
            .unwrap();
        create_table(&db).await.unwrap();
        for id in 0..3 {
            LockManager::in_memory()
                .scope(ticket(&db, id))
                .await
                .unwrap();
        }

        let client = db.get().await.unwrap();
        let runs: Option<i64> = client.query_one(runs, &[]).await.unwrap().get(0);
        assert_eq!(runs, Some(3));
    }
}

#[tokio::test]
async fn a_pool_that_recycles_with_discard_all_needs_unprepared() {
    let postgres = Postgres::start();
    let discard = RecyclingMethod::Custom("DISCARD ALL".to_owned());
    let db = builder_with(&postgres.url(), discard).build().unwrap();

    assert_works_unprepared(&db).await;
    assert_recommends_unprepared(&db).await;
}

#[tokio::test]
async fn create_table_detects_discard_all_in_a_pool_with_many_idle_connections() {
    let postgres = Postgres::start();
    let discard = RecyclingMethod::Custom("DISCARD ALL".to_owned());
    let db = builder_with(&postgres.url(), discard).max_size(4);
    let db = db.build().unwrap();
    let all = futures_util::future::try_join_all((0..4).map(|_| db.get())).await;
    drop(all.unwrap());

    let error = create_table(&db).await.unwrap_err();
    assert!(error.to_string().contains("unprepared(&pool)"), "{error}");
}

#[tokio::test]
async fn a_pooler_without_prepared_statements_needs_unprepared() {
    let postgres = Postgres::start();
    // Otherwise, the statements would survive for as long as the pooler picks the same server connection.
    let pooler = postgres.pooler_with(2, "server_reset_query_always = 1");
    let url = pooler.url.replace("localhost:6432", "");
    let db = pool(&url.replace('?', "?port=6432&"), 2);

    assert_works_unprepared(&db).await;
    assert_recommends_unprepared(&db).await;
}

async fn error_of(db: &Pool) -> LockError {
    let call = LockManager::in_memory().lock("k").transaction(db);
    let ended = call.run(|_, _| Box::pin(async { Ok::<_, ()>(()) })).await;
    ended.unwrap_err()
}

#[tokio::test]
async fn each_failure_to_connect_names_its_cause() {
    let mut postgres = Postgres::start();
    postgres.add_user_with_password("shop", "right");

    let wrong = pool(&postgres.url().replace("tests@", "shop:hunter2@"), 1);
    let error = error_of(&wrong).await;
    assert_matches!(error, LockError::TransactionRefused { .. });
    let message = error.to_string();
    assert!(
        message.contains("password authentication failed"),
        "{message}"
    );
    assert!(!message.contains("hunter2"), "{message}");

    let missing = pool(&postgres.url().replace("tests@", "shop@"), 1);
    assert_matches!(
        error_of(&missing).await,
        LockError::TransactionRefused { .. }
    );

    let short = Some(Duration::from_millis(10));
    let full = builder(&postgres.url()).max_size(1).wait_timeout(short);
    let full = full.build().unwrap();
    let _taken = full.get().await.unwrap();

    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = silent.local_addr().unwrap();
    let unreachable = builder(&format!("postgres://tests@{address}")).create_timeout(short);

    let without_tls = pool(&format!("{}&sslmode=require", postgres.url()), 1);
    for (db, cause) in [
        (full, "`wait_timeout`"),
        (unreachable.build().unwrap(), "`create_timeout`"),
        (without_tls, "check `sslmode`"),
        (pool("host=/nonexistent user=tests", 1), "No such file"),
    ] {
        let error = error_of(&db).await;
        assert_matches!(error, LockError::DatabaseDown { .. });
        assert!(error.to_string().contains(cause), "{error}");
    }
}

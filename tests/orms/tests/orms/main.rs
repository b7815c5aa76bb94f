//! The drivers of `SeaORM` and diesel-async pass the tests of all drivers.

mod advice;
mod bb8_pool;
mod leftovers;
mod once;
mod recipes;
mod sqlx_test;

use std::time::Duration;

use diesel_async::pooled_connection::{AsyncDieselConnectionManager, bb8, deadpool};
use diesel_async::{AsyncConnection, AsyncPgConnection, SimpleAsyncConnection};
use lock_tests::drivers::Driver;
use lock_tests::{Postgres, driver_tests};
use sea_orm::{
    ConnectOptions, ConnectionTrait, DatabaseConnection, DatabaseTransaction, TransactionTrait,
};

const PATIENCE: Duration = Duration::from_secs(10);

type Done<'a> = futures_util::future::BoxFuture<'a, Result<(), String>>;

struct SeaOrm;

impl Driver for SeaOrm {
    type Pool = DatabaseConnection;

    async fn pool(url: &str, connections: u32) -> DatabaseConnection {
        let mut options = ConnectOptions::new(url);
        options
            .max_connections(connections)
            .acquire_timeout(PATIENCE)
            .connect_lazy(true);
        sea_orm::Database::connect(options).await.unwrap()
    }

    fn execute(tx: &mut DatabaseTransaction, sql: String) -> Done<'_> {
        Box::pin(async move {
            tx.execute_unprepared(&sql)
                .await
                .map(drop)
                .map_err(|error| error.to_string())
        })
    }

    fn nested(tx: &mut DatabaseTransaction, sql: String) -> Done<'_> {
        Box::pin(async {
            let mut nested = tx.begin().await.unwrap();
            Self::execute(&mut nested, sql).await?;
            nested.commit().await.map_err(|error| error.to_string())
        })
    }
}

/// tokio-postgres would also try the host name, although the URL has a socket.
fn manager(url: &str) -> AsyncDieselConnectionManager<AsyncPgConnection> {
    AsyncDieselConnectionManager::new(url.replace("localhost:5432", ""))
}

macro_rules! diesel_driver {
    ($driver:ident, $pool:ident, |$url:ident, $connections:ident| $build:expr) => {
        struct $driver;

        impl Driver for $driver {
            type Pool = $pool::Pool<AsyncPgConnection>;

            async fn pool($url: &str, $connections: u32) -> Self::Pool {
                $build
            }

            fn execute(tx: &mut AsyncPgConnection, sql: String) -> Done<'_> {
                Box::pin(async move {
                    tx.batch_execute(&sql)
                        .await
                        .map_err(|error| error.to_string())
                })
            }

            fn nested(tx: &mut AsyncPgConnection, sql: String) -> Done<'_> {
                Box::pin(async move {
                    let nested = tx.transaction(async move |tx| tx.batch_execute(&sql).await);
                    nested.await.map_err(|error| error.to_string())
                })
            }
        }
    };
}

diesel_driver!(Deadpool, deadpool, |url, connections| {
    let builder = deadpool::Pool::builder(manager(url));
    builder.max_size(connections as usize).build().unwrap()
});

diesel_driver!(Bb8, bb8, |url, connections| {
    bb8_pool::open_pool(&url.replace("localhost:5432", ""), connections)
});

driver_tests!(sea_orm_2, SeaOrm);
driver_tests!(diesel_with_deadpool, Deadpool);
driver_tests!(diesel_with_bb8, Bb8);

#[tokio::test]
async fn sea_orm_replaces_silent_connections_without_a_test_at_checkout() {
    let pool = async |url: &str, connections| {
        let mut options = ConnectOptions::new(url);
        options
            .max_connections(connections)
            .test_before_acquire(false);
        sea_orm::Database::connect(options).await.unwrap()
    };
    lock_tests::drivers::failover::check_recovery::<SeaOrm>(pool).await;
}

/// `#[sqlx::test]` reads its server from a variable, so it gets a process of its own.
#[test]
fn the_recipe_for_a_test_passes_without_redis() {
    let postgres = Postgres::start();
    let mut test = std::process::Command::new(std::env::current_exe().unwrap());
    let output = test
        .arg("sqlx_test::")
        .env("DATABASE_URL", postgres.url())
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("ok. 2 passed"),
        "{output:?}"
    );
}

/// Otherwise, a healthy pool would hide the outage of another one that the same function uses.
#[tokio::test]
async fn pools_are_tracked_separately() {
    async fn check<D: Driver<Pool: Clone>>() {
        use lock_runtime::transaction::Database;

        let url = "postgres://tests@localhost:5432/postgres?host=/nonexistent";
        let (first, second) = (D::pool(url, 1).await, D::pool(url, 1).await);
        assert_ne!(first.__pool_address(), second.__pool_address());
        assert_eq!(first.__pool_address(), first.clone().__pool_address());
    }

    check::<SeaOrm>().await;
    check::<Deadpool>().await;
}

#[tokio::test]
async fn each_new_pool_is_compared() {
    use lock_tests::drivers::tenants::each_new_pool_is_compared_and_no_connection_stays_open as check;

    Box::pin(check::<SeaOrm>()).await;
    Box::pin(check::<Deadpool>()).await;
}

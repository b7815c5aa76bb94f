//! The recipe for tokio-postgres.

#[path = "../../../examples/drivers/tokio_postgres.rs"]
mod recipe;

use super::Done;
use deadpool_postgres::{Manager, Pool};
use lock_tests::drivers::Driver;
use recipe::{Db, Pooled};

struct TokioPostgres;

impl Driver for TokioPostgres {
    type Pool = Db;

    async fn pool(url: &str, connections: u32) -> Db {
        // It would also try the host name, although the URL has a socket.
        let config = url.replace("localhost:5432", "").parse().unwrap();
        let pool = Pool::builder(Manager::new(config, tokio_postgres::NoTls));
        Db(pool.max_size(connections as usize).build().unwrap())
    }

    fn execute(tx: &mut Pooled, sql: String) -> Done<'_> {
        Box::pin(async move {
            tx.batch_execute(&sql)
                .await
                .map_err(|error| error.to_string())
        })
    }

    fn nested(tx: &mut Pooled, sql: String) -> Done<'_> {
        Box::pin(async move {
            let done = Self::execute(tx, format!("SAVEPOINT s; {sql}; RELEASE s")).await;
            if done.is_err() {
                Self::execute(tx, "ROLLBACK TO s".to_owned()).await?;
            }
            done
        })
    }
}

lock_tests::driver_tests!(suite, TokioPostgres);

//! A database of the example, which the tests read and change with their own connections.

use lock_tests::Postgres;
use lock_tests::processes::{Peer, example};
use sqlx::AnyPool;
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;

pub(super) struct Shop {
    pub(super) pool: AnyPool,
    pub(super) place: Place,
}

pub(super) enum Place {
    File(
        PathBuf,
        #[expect(dead_code, reason = "it removes the file")] TempDir,
    ),
    Server(Postgres),
}

impl Shop {
    pub(super) async fn sqlite() -> Self {
        let folder = TempDir::with_prefix("lock-tests-").unwrap();
        let file = folder.path().join("payments.db");
        let url = format!("sqlite://{}?mode=rwc", file.display());
        let shop = Self::connect(&url, Place::File(file, folder)).await;
        shop.execute("PRAGMA journal_mode = WAL").await;
        shop
    }

    pub(super) async fn postgres() -> Self {
        let postgres = Postgres::start();
        Self::connect(&postgres.url(), Place::Server(postgres)).await
    }

    async fn connect(url: &str, place: Place) -> Self {
        sqlx::any::install_default_drivers();
        let pool = AnyPool::connect(url).await.unwrap();
        Self { pool, place }
    }

    /// The example with this database and with locks in memory.
    pub(super) fn service(&self) -> Command {
        let mut command = example("payments");
        command
            .args(["--listen", "127.0.0.1:0"])
            .env_remove("LOCK_NODES");
        match &self.place {
            Place::File(file, _) => command.arg("--database").arg(file),
            Place::Server(postgres) => command.env("DATABASE_URL", postgres.url()),
        };
        command
    }

    pub(super) async fn execute(&self, statements: &str) {
        let executed = sqlx::raw_sql(sqlx::AssertSqlSafe(statements))
            .execute(&self.pool)
            .await;
        executed.unwrap_or_else(|error| panic!("{statements}: {error}"));
    }

    pub(super) async fn stock_and_sales(&self) -> (i64, i64) {
        let both = "SELECT stock, (SELECT COUNT(*) FROM sales WHERE product_id = id) FROM products WHERE id = 9921";
        sqlx::query_as(both).fetch_one(&self.pool).await.unwrap()
    }
}

/// Returns the process and its address.
pub(super) async fn listening(command: Command) -> (Peer, String) {
    let mut process = Peer::start(command);
    let address = process.line().await.replace("listening on ", "");
    (process, address)
}

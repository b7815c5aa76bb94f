//! The database, which holds the stock, the sales and the library's lock table.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;

use lock_runtime::{assert_held, transaction};
use sqlx::any::{AnyPoolOptions, install_default_drivers};
use sqlx::{AnyConnection, AnyPool};
use tokio::time::sleep;
use url::Url;

const PRODUCT: i64 = 9921;

/// The maximum number of attempts to create the tables. An attempt can fail if another process is creating them too.
const SET_UP_ATTEMPTS: u32 = 10;

/// How long a call waits for a connection, including the time to open one. It is below `wait`, so that
/// payments still commit when the pool is overloaded.
const POOL_TIMEOUT: Duration = Duration::from_secs(3);

/// Replaces `POOL_TIMEOUT` during the setup, when no client is waiting.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) enum Database {
    File(PathBuf),
    Postgres(String),
}

/// Connects to the database, and creates the SQLite file, the tables and the example product if they are missing.
/// Several processes may call this concurrently.
pub(crate) async fn open(database: Database, stock: u32) -> Result<AnyPool, Box<dyn Error>> {
    let url = match database {
        Database::File(path) => sqlite_url(&path)?,
        Database::Postgres(url) => {
            tracing::info!("using PostgreSQL from DATABASE_URL");
            url
        }
    };
    install_default_drivers();
    let options = AnyPoolOptions::new().acquire_timeout(STARTUP_TIMEOUT);
    let pool = options.connect(&url).await?;
    let mut attempts = 1..SET_UP_ATTEMPTS;
    while let Err(error) = set_up(&pool, stock).await {
        if error.as_database_error().is_none() || attempts.next().is_none() {
            return Err(error.into());
        }
        tracing::info!(%error, "creating the tables failed, retrying");
        sleep(Duration::from_millis(100)).await;
    }
    transaction::create_table(&pool).await?;
    pool.close().await;
    let options = AnyPoolOptions::new().acquire_timeout(POOL_TIMEOUT);
    Ok(options.connect_lazy(&url)?)
}

/// Builds the connection URL for a SQLite file, escaping special characters in its path.
fn sqlite_url(path: &Path) -> Result<String, Box<dyn Error>> {
    let path = std::path::absolute(path)?;
    let file = Url::from_file_path(&path).map_err(|()| "the path of the database is invalid")?;
    tracing::info!("using SQLite in {}", path.display());
    Ok(format!("sqlite://{}?mode=rwc", file.path()))
}

async fn set_up(pool: &AnyPool, stock: u32) -> sqlx::Result<()> {
    if pool.acquire().await?.backend_name() == "SQLite" {
        // In WAL mode, readers are not blocked by a writer in another process.
        sqlx::query("PRAGMA journal_mode = WAL")
            .execute(pool)
            .await?;
    }
    let tables = [
        "CREATE TABLE IF NOT EXISTS products (id BIGINT PRIMARY KEY, stock BIGINT NOT NULL)",
        // There is no unique constraint, so an item that is sold twice shows up in this table instead of causing an error.
        "CREATE TABLE IF NOT EXISTS sales (product_id BIGINT NOT NULL, user_id BIGINT NOT NULL, \
         stock BIGINT NOT NULL, sold_at TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP)",
    ];
    for table in tables {
        sqlx::query(table).execute(pool).await?;
    }
    sqlx::query("INSERT INTO products (id, stock) VALUES ($1, $2) ON CONFLICT (id) DO NOTHING")
        .bind(PRODUCT)
        .bind(i64::from(stock))
        .execute(pool)
        .await?;
    Ok(())
}

/// Returns the product's stock, or `None` if the product does not exist.
pub(crate) async fn stock(db: &mut AnyConnection, product_id: i64) -> sqlx::Result<Option<i64>> {
    sqlx::query_scalar("SELECT stock FROM products WHERE id = $1")
        .bind(product_id)
        .fetch_optional(db)
        .await
}

/// Returns the product's stock and number of sales. A single statement reads both, so they come from the same snapshot.
pub(crate) async fn stock_and_sold(
    pool: &AnyPool,
    product_id: i64,
) -> sqlx::Result<Option<(i64, i64)>> {
    sqlx::query_as("SELECT stock, (SELECT COUNT(*) FROM sales WHERE product_id = $1) FROM products WHERE id = $1")
        .bind(product_id)
        .fetch_optional(pool)
        .await
}

/// Sets the product's stock. The caller must hold the product's lock, or it could overwrite another process's update.
pub(crate) async fn write_stock(
    db: &mut AnyConnection,
    product_id: i64,
    stock: i64,
) -> sqlx::Result<()> {
    assert_held();
    sqlx::query("UPDATE products SET stock = $1 WHERE id = $2")
        .bind(stock)
        .bind(product_id)
        .execute(db)
        .await?;
    Ok(())
}

/// Records a sale. `stock` is the stock that remains afterwards.
pub(crate) async fn write_sale(
    db: &mut AnyConnection,
    product_id: i64,
    user_id: i64,
    stock: i64,
) -> sqlx::Result<()> {
    sqlx::query("INSERT INTO sales (product_id, user_id, stock) VALUES ($1, $2, $3)")
        .bind(product_id)
        .bind(user_id)
        .bind(stock)
        .execute(db)
        .await?;
    Ok(())
}

//! Writes the programs that the files directly in `tests` include. They only have to compile, without a warning.

mod chains;
mod entry_points;
mod pairs;
#[path = "../../src/conflicts.rs"]
#[expect(dead_code, reason = "other crates use this file too")]
mod table;

use std::path::Path;

/// The name of a module, the type of a pool, and the value of `database` for a parameter `db` of that type.
type Driver = (&'static str, &'static str, &'static str);

const DRIVERS: [Driver; 7] = [
    ("sqlx_08_pool", "sqlx_08::PgPool", "db"),
    ("sqlx_09_pool", "sqlx::PgPool", "db"),
    (
        "sqlx_unprepared",
        "sqlx::PgPool",
        "lock_runtime::transaction::unprepared(&db)",
    ),
    ("deadpool_postgres_pool", "deadpool_postgres::Pool", "db"),
    ("sea_orm_pool", "sea_orm::DatabaseConnection", "db"),
    (
        "diesel_deadpool",
        "diesel_async::pooled_connection::deadpool::Pool<diesel_async::AsyncPgConnection>",
        "db",
    ),
    (
        "diesel_bb8",
        "diesel_async::pooled_connection::bb8::Pool<diesel_async::AsyncPgConnection>",
        "db",
    ),
];

/// For functions without `database`.
const NO_DRIVER: Driver = ("without_database", "String", "db");

fn main() -> std::io::Result<()> {
    println!("cargo::rerun-if-changed=generate");
    let directory = std::env::var_os("OUT_DIR").expect("Cargo sets this variable");
    let directory = Path::new(&directory);
    std::fs::write(directory.join("pairs.rs"), pairs::source())?;
    std::fs::write(directory.join("entry_points.rs"), entry_points::source())?;
    std::fs::write(directory.join("chains.rs"), chains::source())
}

//! Calls the library's administrative operations on the nodes, and also on the database if one is configured.

use lock_runtime::__private::Purpose;
use lock_runtime::admin::{Inspection, Listing, Report};
use lock_runtime::{LockError, LockKey, LockManager};

use crate::exit::{Exit, USAGE};
use crate::settings::Settings;

#[cfg(feature = "database")]
enum Pool {
    Postgres(sqlx::PgPool),
    Sqlite(sqlx::SqlitePool),
}

#[cfg(not(feature = "database"))]
type Pool = !;

pub(super) struct Tools {
    pub(super) locks: LockManager,
    pool: Option<Pool>,
}

/// Evaluates `$with` if a database is configured, with `$admin` bound to its `WithDatabase`. Otherwise evaluates
/// `$without`.
macro_rules! dispatch {
    ($tools:expr, |$admin:ident| $with:expr, $without:expr) => {
        match &$tools.pool {
            #[cfg(feature = "database")]
            Some(Pool::Sqlite(pool)) => {
                let $admin = $tools.locks.with_database(pool);
                $with
            }
            #[cfg(feature = "database")]
            Some(Pool::Postgres(pool)) => {
                // The URL may point to a connection pooler that does not support prepared statements.
                let $admin = $tools
                    .locks
                    .with_database(lock_runtime::transaction::unprepared(pool));
                $with
            }
            _ => $without,
        }
    };
}

impl Tools {
    pub(super) async fn new(settings: &Settings, purpose: Purpose) -> Result<Self, Exit> {
        let pool = match settings.database()? {
            Some(url) => pool(&url).await.map(Some)?,
            None => None,
        };
        let locks = settings.manager(purpose)?;
        Ok(Self { locks, pool })
    }

    pub(super) fn without_database(settings: &Settings) -> Result<Self, Exit> {
        let locks = settings.manager(Purpose::Repair)?;
        Ok(Self { locks, pool: None })
    }

    pub(super) fn has_database(&self) -> bool {
        self.pool.is_some()
    }

    pub(super) async fn check(&self) -> Report {
        dispatch!(self, |admin| admin.check().await, self.locks.check().await)
    }

    pub(super) async fn inspect(&self, key: &str) -> Result<Inspection, LockError> {
        dispatch!(
            self,
            |admin| admin.inspect(key).await,
            self.locks.inspect(key).await
        )
    }

    pub(super) async fn list(&self, start: &str, limit: usize) -> Result<Listing, LockError> {
        dispatch!(
            self,
            |admin| admin.list(start, limit).await,
            self.locks.list(start, limit).await
        )
    }

    /// Clears a stored result or in-doubt marker, and returns whether only the database was cleared.
    pub(super) async fn clear_result(&self, key: &LockKey) -> Result<bool, LockError> {
        dispatch!(
            self,
            |admin| Ok(admin.clear_result(key).await?.only_in_database),
            self.locks.clear_result(key).await.map(|()| false)
        )
    }

    /// Clears a job's last run, and returns whether only the database was cleared.
    pub(super) async fn clear_last_run(&self, key: &LockKey) -> Result<bool, LockError> {
        dispatch!(
            self,
            |admin| Ok(admin.clear_last_run(key).await?.only_in_database),
            self.locks.clear_last_run(key).await.map(|()| false)
        )
    }
}

/// Creates a single-connection pool for `url`. Errors never quote the URL, because a malformed one can have its
/// password anywhere.
#[cfg(feature = "database")]
async fn pool(url: &str) -> Result<Pool, Exit> {
    use super::database_url::{EXPECTED_FORMAT, options};

    fn lazy<DB: sqlx::Database>(
        options: <DB::Connection as sqlx::Connection>::Options,
    ) -> sqlx::Pool<DB> {
        let pool = sqlx::pool::PoolOptions::new().max_connections(1);
        pool.acquire_timeout(std::time::Duration::from_secs(5))
            .connect_lazy_with(options)
    }

    let pool = match url.split_once(':') {
        Some(("postgres" | "postgresql", rest)) => match options(rest) {
            Ok((options, Some(schemas))) => check_search_path(lazy(options), &schemas)
                .await
                .map(Pool::Postgres),
            read => read.map(|(options, _)| Pool::Postgres(lazy(options))),
        },
        Some(("sqlite", _)) => url
            .parse()
            .map(lazy)
            .map(Pool::Sqlite)
            .or(Err(EXPECTED_FORMAT.into())),
        _ => Err(EXPECTED_FORMAT.into()),
    };
    pool.map_err(|fix| {
        Exit::new(
            USAGE,
            format!("the URL in LOCK_DATABASE or --database is invalid: {fix}"),
        )
    })
}

/// Checks that the database user's `search_path` finds the same `lock_claims_v1` table as the `schemas` from the URL.
///
/// The path is checked instead of set, because poolers reject `search_path` as a startup parameter. If the database
/// does not respond, the check passes and the subcommand reports the outage.
#[cfg(feature = "database")]
async fn check_search_path(pool: sqlx::PgPool, schemas: &str) -> Result<sqlx::PgPool, String> {
    use sqlx::Row;

    let tables = sqlx::raw_sql(
        "SELECT nspname::text, pg_table_is_visible(pg_class.oid) FROM pg_class \
         JOIN pg_namespace ON pg_namespace.oid = relnamespace WHERE relname = 'lock_claims_v1'",
    );
    let rows = tables.fetch_all(&pool).await.unwrap_or_default();
    let tables: Vec<(String, bool)> = rows
        .iter()
        .filter_map(|row| Some((row.try_get(0).ok()?, row.try_get(1).ok()?)))
        .collect();
    // Try both spellings: Prisma preserves the case of a schema name, while PostgreSQL lowercases unquoted names.
    let named = schemas.split(',').map(str::trim).find_map(|name| {
        let spellings = [name.trim_matches('"').to_owned(), name.to_lowercase()];
        let mut spellings = spellings.into_iter();
        spellings.find_map(|name| tables.iter().find(|(schema, _)| *schema == name))
    });
    if named == tables.iter().find(|(_, is_visible)| *is_visible) {
        return Ok(pool);
    }
    Err("this user's search_path does not find lock_claims_v1 in the URL's schema; for the schema app, write options=-csearch_path%3Dapp".into())
}

#[cfg(not(feature = "database"))]
#[expect(clippy::unused_async, reason = "the other one is async")]
async fn pool(_: &str) -> Result<Pool, Exit> {
    let fix = "install lockctl with the `database` feature, or unset LOCK_DATABASE";
    Err(Exit::new(
        USAGE,
        format!("this program cannot use a database: {fix}"),
    ))
}

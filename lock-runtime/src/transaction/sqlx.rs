//! The pools of sqlx. Its crate `sqlx-core` has no driver, and only that crate can begin a transaction on an owned connection
//! and keep it.

/// A pool of sqlx whose statements have no names. Created by [`unprepared`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Unprepared<'a, P>(&'a P);

/// For a pool behind a pooler that has no prepared statements, such as `PgBouncer` before 1.21 in transaction mode:
/// `database = unprepared(&pool)`. It costs four more round trips. Your own queries need `.persistent(false)`.
///
/// Needs the feature `sqlx-08` or `sqlx-09`.
pub fn unprepared<P>(pool: &P) -> Unprepared<'_, P> {
    Unprepared(pool)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Idle,
    Open,
    /// The driver may not know of the transaction, so it could not roll back. The connection is closed.
    Unknown,
}

/// `$statement` converts the text of `BEGIN`. `$arguments` is the bound for the arguments of a query.
macro_rules! implement {
    ($sqlx:ident, $statement:expr, $($arguments:tt)+) => {
        use $sqlx::arguments::IntoArguments;
        use $sqlx::column::ColumnIndex;
        use $sqlx::connection::ConnectOptions;
        use $sqlx::database::{Database as Driver, HasStatementCache};
        use $sqlx::decode::Decode;
        use $sqlx::encode::Encode;
        use $sqlx::error::Error;
        use $sqlx::executor::Executor;
        use $sqlx::pool::{Pool, PoolConnection};
        use $sqlx::query_scalar::query_scalar;
        use $sqlx::transaction::TransactionManager;
        use $sqlx::types::Type;
        use futures_util::future::BoxFuture;

        use super::{State, Unprepared};
        use crate::transaction::{Database, DatabaseError, Dialect, Session};

        /// A driver whose statements can take and return bytes.
        pub trait Bytes: Driver {
            fn fetch<'a>(connection: &'a mut Self::Connection, sql: &'static str, parameters: &[&[u8]], is_prepared: bool) -> BoxFuture<'a, Result<Vec<Vec<u8>>, Error>>;
        }

        impl<DB: Driver + HasStatementCache> Bytes for DB
        where
            for<'c> &'c mut DB::Connection: Executor<'c, Database = DB>,
            for<'r> Vec<u8>: Encode<'r, DB> + Decode<'r, DB> + Type<DB>,
            usize: ColumnIndex<DB::Row>,
            $($arguments)+
        {
            fn fetch<'a>(connection: &'a mut Self::Connection, sql: &'static str, parameters: &[&[u8]], is_prepared: bool) -> BoxFuture<'a, Result<Vec<Vec<u8>>, Error>> {
                let mut query = query_scalar(sql).persistent(is_prepared);
                for parameter in parameters {
                    query = query.bind(parameter.to_vec());
                }
                Box::pin(query.fetch_all(connection))
            }
        }

        pub struct Pooled<DB: Driver> {
            connection: PoolConnection<DB>,
            dialect: Dialect,
            is_prepared: bool,
            state: State,
        }

        impl<DB: Driver> std::fmt::Debug for Pooled<DB> {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.state.fmt(f)
            }
        }

        #[diagnostic::do_not_recommend]
        impl<DB: Bytes> Database for Pool<DB> {
            type Session = Pooled<DB>;

            async fn connect(&self) -> Result<Pooled<DB>, DatabaseError> {
                let name = match DB::NAME {
                    "Any" => self.connect_options().to_url_lossy().scheme().to_owned(),
                    name => name.to_ascii_lowercase(),
                };
                let dialect = match &*name {
                    "postgres" | "postgresql" => Dialect::Postgres,
                    "sqlite" => Dialect::Sqlite,
                    _ => return Err(DatabaseError::new(Some("0A000"), format!("{name} is not supported; use PostgreSQL or SQLite"))),
                };
                Ok(Pooled {
                    connection: self.acquire().await.map_err(convert)?,
                    dialect,
                    is_prepared: true,
                    state: State::Idle,
                })
            }
        }

        #[diagnostic::do_not_recommend]
        impl<DB: Bytes> Database for Unprepared<'_, Pool<DB>> {
            type Session = Pooled<DB>;

            async fn connect(&self) -> Result<Pooled<DB>, DatabaseError> {
                let mut session = Database::connect(self.0).await?;
                session.is_prepared = false;
                Ok(session)
            }
        }

        impl<DB: Bytes> Session for Pooled<DB> {
            type Connection = DB::Connection;

            fn dialect(&self) -> Dialect {
                self.dialect
            }

            fn connection(&mut self) -> &mut DB::Connection {
                &mut self.connection
            }

            async fn query(&mut self, sql: &'static str, parameters: &[&[u8]]) -> Result<Option<Vec<u8>>, DatabaseError> {
                // sqlx sends a statement in two steps. A pooler only keeps them on one connection inside a transaction.
                let needs_transaction = !self.is_prepared && self.state == State::Idle;
                if needs_transaction {
                    self.begin("BEGIN").await?;
                }
                let rows = DB::fetch(&mut self.connection, sql, parameters, self.is_prepared).await;
                match rows {
                    Ok(_) if needs_transaction => self.commit().await?,
                    Err(_) if needs_transaction => drop(self.rollback().await),
                    _ => {}
                }
                Ok(rows.map_err(convert)?.into_iter().next())
            }

            async fn begin(&mut self, sql: &'static str) -> Result<(), DatabaseError> {
                self.state = State::Unknown;
                DB::TransactionManager::begin(&mut self.connection, Some($statement(sql))).await.map_err(convert)?;
                self.state = State::Open;
                Ok(())
            }

            async fn commit(&mut self) -> Result<(), DatabaseError> {
                // Otherwise, sqlx would end a savepoint in place of the transaction.
                if DB::TransactionManager::get_transaction_depth(&self.connection) != 1 {
                    self.state = State::Unknown;
                    return Err(DatabaseError::new(Some("25000"), "the function has left a savepoint open"));
                }
                DB::TransactionManager::commit(&mut self.connection).await.map_err(convert)?;
                self.state = State::Idle;
                Ok(())
            }

            async fn rollback(&mut self) -> Result<(), DatabaseError> {
                let was_open = std::mem::replace(&mut self.state, State::Unknown) == State::Open;
                DB::TransactionManager::rollback(&mut self.connection).await.map_err(convert)?;
                if was_open && DB::TransactionManager::get_transaction_depth(&self.connection) == 0 {
                    self.state = State::Idle;
                }
                Ok(())
            }
        }

        impl<DB: Driver> Drop for Pooled<DB> {
            fn drop(&mut self) {
                match self.state {
                    State::Idle => {}
                    // With a savepoint that is still open, this would only roll that back.
                    State::Open if DB::TransactionManager::get_transaction_depth(&self.connection) == 1 => {
                        DB::TransactionManager::start_rollback(&mut self.connection);
                    }
                    State::Open | State::Unknown => self.connection.close_on_drop(),
                }
            }
        }

        fn convert(error: Error) -> DatabaseError {
            match error {
                Error::Database(error) => DatabaseError::new(error.code().as_deref(), error.message()),
                other => DatabaseError::new(None, other.to_string()),
            }
        }
    };
}

#[cfg(feature = "sqlx-08")]
mod v08 {
    implement!(sqlx_core_08, std::borrow::Cow::Borrowed, for<'q> DB::Arguments<'q>: IntoArguments<'q, DB>);
}

#[cfg(feature = "sqlx-09")]
mod v09 {
    implement!(sqlx_core_09, sqlx_core_09::sql_str::SqlStr::from_static, DB::Arguments: IntoArguments<DB>);
}

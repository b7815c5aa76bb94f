//! The debit with `once_per` through each driver, next to plain SQL through the same pool.
//!
//! The drivers have equal settings: each pool has ten connections and tests them at checkout, and each statement of the
//! debit is prepared once per connection.

use std::sync::Arc;
use std::time::Instant;

use deadpool_postgres::tokio_postgres::{NoTls, types::ToSql};
use deadpool_postgres::{GenericClient, Manager, ManagerConfig, RecyclingMethod};
use diesel::pg::Pg;
use diesel::query_builder::{AstPass, Query, QueryFragment, QueryId};
use diesel::sql_types::{BigInt, Nullable};
use diesel_async::pooled_connection::AsyncDieselConnectionManager;
use diesel_async::{AsyncConnection, AsyncPgConnection};
use futures_util::future::BoxFuture;
use lock_benches::figures::{median, number};
use lock_runtime::distributed_lock;
use lock_runtime::transaction::unprepared;
use sea_orm::{
    ConnectOptions, ConnectionTrait, DatabaseConnection, DatabaseTransaction, DbBackend, Statement,
    TransactionTrait,
};
use sqlx::PgConnection;

use crate::{BOOK, CLAIM, Error, READ, READ_AND_LOCK, ROUNDS, STORE, Shop, WRITE, serve};

const CONNECTIONS: u32 = 10;
const ACCOUNTS: i64 = 1000;

type Deadpool = deadpool_postgres::Pool;
type DieselPool = diesel_async::pooled_connection::deadpool::Pool<AsyncPgConnection>;

/// An open transaction of one of the drivers.
trait Transaction {
    /// Runs a prepared statement, and returns the first column of its first row.
    async fn run(&mut self, sql: &'static str, values: &[i64]) -> Result<Option<i64>, Error>;
}

impl Transaction for PgConnection {
    async fn run(&mut self, sql: &'static str, values: &[i64]) -> Result<Option<i64>, Error> {
        let mut query = sqlx::query_scalar::<_, Option<i64>>(sql);
        for value in values {
            query = query.bind(value);
        }
        Ok(query.fetch_optional(self).await?.flatten())
    }
}

struct Client<'a, C>(&'a C);

impl<C: GenericClient> Transaction for Client<'_, C> {
    async fn run(&mut self, sql: &'static str, values: &[i64]) -> Result<Option<i64>, Error> {
        let statement = self.0.prepare_cached(sql).await?;
        let values: Vec<_> = values.iter().map(|it| it as &(dyn ToSql + Sync)).collect();
        let row = self.0.query_opt(&statement, &values).await?;
        Ok(row.and_then(|row| row.get(0)))
    }
}

impl Transaction for DatabaseTransaction {
    async fn run(&mut self, sql: &'static str, values: &[i64]) -> Result<Option<i64>, Error> {
        let values = values.iter().map(|value| (*value).into());
        let statement = Statement::from_sql_and_values(DbBackend::Postgres, sql, values);
        match self.query_one_raw(statement).await? {
            Some(row) => Ok(row.try_get_by_index(0)?),
            None => Ok(None),
        }
    }
}

impl Transaction for AsyncPgConnection {
    async fn run(&mut self, sql: &'static str, values: &[i64]) -> Result<Option<i64>, Error> {
        let query = CachedQuery { sql, values };
        let rows: Vec<Option<i64>> = diesel_async::RunQueryDsl::load(query, self).await?;
        Ok(rows.into_iter().next().flatten())
    }
}

/// Diesel would prepare an `sql_query` again for each call.
struct CachedQuery<'a> {
    sql: &'static str,
    values: &'a [i64],
}

impl Query for CachedQuery<'_> {
    type SqlType = Nullable<BigInt>;
}

impl QueryId for CachedQuery<'_> {
    type QueryId = ();

    const HAS_STATIC_QUERY_ID: bool = false;
}

impl diesel::query_dsl::RunQueryDslSupport for CachedQuery<'_> {}

impl QueryFragment<Pg> for CachedQuery<'_> {
    fn walk_ast<'b>(&'b self, mut out: AstPass<'_, 'b, Pg>) -> diesel::QueryResult<()> {
        out.push_sql(self.sql);
        for value in self.values {
            out.push_bind_param_value_only::<BigInt, _>(value)?;
        }
        Ok(())
    }
}

async fn debit(
    tx: &mut impl Transaction,
    read: &'static str,
    account: i64,
    id: i64,
) -> Result<i64, Error> {
    let cents = tx.run(read, &[account]).await?.ok_or("no account")?;
    tx.run(WRITE, &[account, cents - 1]).await?;
    tx.run(BOOK, &[account, id]).await?;
    Ok(cents - 1)
}

/// The debit in plain SQL, with an idempotency row and `FOR UPDATE`.
async fn debit_once(tx: &mut impl Transaction, account: i64, id: i64) -> Result<i64, Error> {
    if let Some(answer) = tx.run(CLAIM, &[id]).await? {
        return Ok(answer);
    }
    let answer = debit(tx, READ_AND_LOCK, account, id).await?;
    tx.run(STORE, &[id, answer]).await?;
    Ok(answer)
}

async fn plain_sqlx(shop: Shop, account: i64, id: i64) -> Result<i64, Error> {
    let mut tx = shop.db.begin().await?;
    let answer = debit_once(&mut *tx, account, id).await?;
    tx.commit().await?;
    Ok(answer)
}

async fn plain_deadpool(shop: Shop<Deadpool>, account: i64, id: i64) -> Result<i64, Error> {
    let mut client = shop.db.get().await?;
    let tx = client.transaction().await?;
    let answer = debit_once(&mut Client(&tx), account, id).await?;
    tx.commit().await?;
    Ok(answer)
}

async fn plain_sea_orm(
    shop: Shop<DatabaseConnection>,
    account: i64,
    id: i64,
) -> Result<i64, Error> {
    let mut tx = shop.db.begin().await?;
    let answer = debit_once(&mut tx, account, id).await?;
    tx.commit().await?;
    Ok(answer)
}

async fn plain_diesel(shop: Shop<DieselPool>, account: i64, id: i64) -> Result<i64, Error> {
    let mut pooled = shop.db.get().await?;
    let connection: &mut AsyncPgConnection = &mut pooled;
    connection
        .transaction(async |tx| debit_once(tx, account, id).await)
        .await
}

#[distributed_lock(key = "account:{account}", once_per = "pay:{id}", name = "pay", wait = "1m", manager = shop.locks,
    database = shop.db, transaction = tx)]
async fn with_sqlx(shop: Shop, account: i64, id: i64) -> Result<i64, Error> {
    debit(tx, READ, account, id).await
}

#[distributed_lock(key = "account:{account}", once_per = "pay:{id}", name = "pay", wait = "1m", manager = shop.locks,
    database = shop.db, transaction = tx)]
async fn with_deadpool(shop: Shop<Deadpool>, account: i64, id: i64) -> Result<i64, Error> {
    debit(&mut Client(&**tx), READ, account, id).await
}

#[distributed_lock(key = "account:{account}", once_per = "pay:{id}", name = "pay", wait = "1m", manager = shop.locks,
    database = unprepared(&shop.db), transaction = tx)]
async fn with_unprepared(shop: Shop<Deadpool>, account: i64, id: i64) -> Result<i64, Error> {
    debit(&mut Client(&**tx), READ, account, id).await
}

#[distributed_lock(key = "account:{account}", once_per = "pay:{id}", name = "pay", wait = "1m", manager = shop.locks,
    database = shop.db, transaction = tx)]
async fn with_sea_orm(shop: Shop<DatabaseConnection>, account: i64, id: i64) -> Result<i64, Error> {
    debit(tx, READ, account, id).await
}

#[distributed_lock(key = "account:{account}", once_per = "pay:{id}", name = "pay", wait = "1m", manager = shop.locks,
    database = shop.db, transaction = tx)]
async fn with_diesel(shop: Shop<DieselPool>, account: i64, id: i64) -> Result<i64, Error> {
    debit(tx, READ, account, id).await
}

/// Makes a payment, given the account and the payment's id.
type Payer = Arc<dyn Fn(i64, i64) -> BoxFuture<'static, Result<i64, Error>> + Send + Sync>;

fn payer<P, F>(shop: &Shop<P>, pay: fn(Shop<P>, i64, i64) -> F) -> Payer
where
    P: Clone + Send + Sync + 'static,
    F: Future<Output = Result<i64, Error>> + Send + 'static,
{
    let shop = shop.clone();
    Arc::new(move |account, id| Box::pin(pay(shop.clone(), account, id)))
}

struct Driver {
    name: &'static str,
    plain: Payer,
    once_per: Payer,
}

async fn drivers(sqlx: &Shop, url: &str) -> Result<[Driver; 5], Error> {
    let recycling_method = RecyclingMethod::Verified;
    let manager = Manager::from_config(url.parse()?, NoTls, ManagerConfig { recycling_method });
    let deadpool = Shop {
        locks: sqlx.locks.clone(),
        db: Deadpool::builder(manager)
            .max_size(CONNECTIONS as usize)
            .build()?,
    };

    let mut options = ConnectOptions::new(url);
    options.max_connections(CONNECTIONS);
    let sea_orm = Shop {
        locks: sqlx.locks.clone(),
        db: sea_orm::Database::connect(options).await?,
    };

    let diesel = Shop {
        locks: sqlx.locks.clone(),
        db: DieselPool::builder(AsyncDieselConnectionManager::new(url))
            .max_size(CONNECTIONS as usize)
            .build()?,
    };

    Ok([
        Driver {
            name: "sqlx",
            plain: payer(sqlx, plain_sqlx),
            once_per: payer(sqlx, with_sqlx),
        },
        Driver {
            name: "deadpool-postgres",
            plain: payer(&deadpool, plain_deadpool),
            once_per: payer(&deadpool, with_deadpool),
        },
        Driver {
            name: "deadpool-postgres with `unprepared`",
            plain: payer(&deadpool, plain_deadpool),
            once_per: payer(&deadpool, with_unprepared),
        },
        Driver {
            name: "SeaORM",
            plain: payer(&sea_orm, plain_sea_orm),
            once_per: payer(&sea_orm, with_sea_orm),
        },
        Driver {
            name: "diesel-async",
            plain: payer(&diesel, plain_diesel),
            once_per: payer(&diesel, with_diesel),
        },
    ])
}

async fn payments_per_second(payer: &Payer, tasks: usize) -> Result<f64, Error> {
    let payers = std::iter::repeat_n(Arc::clone(payer), tasks);
    let payers = payers.map(|pay| move |account, id| pay(account, id));

    let began = Instant::now();
    let calls = serve(payers, ACCOUNTS).await?;
    Ok(number(calls.len()) / began.elapsed().as_secs_f64())
}

/// The payments per second of one driver in one round.
struct Round {
    plain: f64,
    once_per: f64,
}

/// The drivers take turns, so that a slow moment of the machine affects all of them.
pub(crate) async fn compare(sqlx: &Shop, url: &str) -> Result<(), Error> {
    let drivers = drivers(sqlx, url).await?;
    for tasks in [1, 64] {
        let mut rounds = drivers.each_ref().map(|_| Vec::new());
        for _ in 0..ROUNDS {
            for (driver, rounds) in drivers.iter().zip(&mut rounds) {
                rounds.push(Round {
                    plain: payments_per_second(&driver.plain, tasks).await?,
                    once_per: payments_per_second(&driver.once_per, tasks).await?,
                });
            }
        }

        println!("\ntasks: {tasks}, accounts: {ACCOUNTS}");
        for (driver, rounds) in drivers.iter().zip(&rounds) {
            let median_of = |figure: fn(&Round) -> f64| median(rounds.iter().map(figure).collect());
            println!(
                "  {}: plain SQL {:.0}/s, `once_per` {:.0}/s, {:.2} of plain SQL",
                driver.name,
                median_of(|round| round.plain),
                median_of(|round| round.once_per),
                median_of(|round| round.once_per / round.plain),
            );
        }
    }
    Ok(())
}

//! A build whose keys are not recorded yet gets its first calls while a migration has locked `lock_claims_v1`.

use super::once_per::{balance, query};
use super::outlines::top_up;
use super::{Connection, Driver, start};
use crate::{DEADLINE, Fleet, eventually};
use futures_util::future::{BoxFuture, try_join_all};
use lock_runtime::transaction::{Database, DatabaseError, Dialect, Session};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// The number of concurrent calls. The pool needs as many connections.
pub const CALLS: u32 = 8;

#[derive(Debug, Default)]
struct Counts {
    checkouts: AtomicU32,
    transactions: AtomicU32,
}

/// A driver, a pool or a session that counts how it is used.
struct Counted<T>(T, Arc<Counts>);

impl<D: Driver> Driver for Counted<D> {
    type Pool = Counted<D::Pool>;

    async fn pool(url: &str, connections: u32) -> Self::Pool {
        Counted(D::pool(url, connections).await, Arc::default())
    }

    fn execute(tx: &mut Connection<D>, sql: String) -> BoxFuture<'_, Result<(), String>> {
        D::execute(tx, sql)
    }

    fn nested(tx: &mut Connection<D>, sql: String) -> BoxFuture<'_, Result<(), String>> {
        D::nested(tx, sql)
    }
}

impl<P: Database> Database for Counted<P> {
    type Session = Counted<P::Session>;

    async fn connect(&self) -> Result<Self::Session, DatabaseError> {
        let session = self.0.connect().await?;
        self.1.checkouts.fetch_add(1, Ordering::Relaxed);
        Ok(Counted(session, Arc::clone(&self.1)))
    }
}

impl<S: Session> Session for Counted<S> {
    type Connection = S::Connection;

    fn dialect(&self) -> Dialect {
        self.0.dialect()
    }

    fn connection(&mut self) -> &mut S::Connection {
        self.0.connection()
    }

    async fn query(
        &mut self,
        sql: &'static str,
        parameters: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, DatabaseError> {
        self.0.query(sql, parameters).await
    }

    async fn begin(&mut self, sql: &'static str) -> Result<(), DatabaseError> {
        self.1.transactions.fetch_add(1, Ordering::Relaxed);
        self.0.begin(sql).await
    }

    async fn commit(&mut self) -> Result<(), DatabaseError> {
        self.0.commit().await
    }

    async fn rollback(&mut self) -> Result<(), DatabaseError> {
        self.0.rollback().await
    }

    fn discard(&mut self) {
        self.0.discard();
    }
}

/// Pays while a session of `migrations` is in a transaction that `lock` has begun. The database has only an empty
/// `lock_claims_v1`.
pub async fn check_locked_table<D: Driver>(db: D::Pool, migrations: &D::Pool, lock: &'static str) {
    query(migrations, "CREATE TABLE account (cents bigint)").await;
    query(migrations, "INSERT INTO account VALUES (0)").await;
    let fleet = Fleet::start(1);
    let locks = fleet.patient_manager().await;
    let counts = Arc::new(Counts::default());
    let db = Arc::new(Counted(db, Arc::clone(&counts)));

    let mut migration = migrations.connect().await.expect("it connects");
    migration.begin(lock).await.expect("it locks the table");
    let payments = (0..CALLS).map(|id| locks.scope(top_up::<Counted<D>>(&db, id)));

    // If each call made its own try, only the current checkout of each could lack a transaction.
    let have_shared = || {
        let checkouts = counts.checkouts.load(Ordering::Relaxed);
        checkouts > counts.transactions.load(Ordering::Relaxed) + CALLS
    };
    let (paid, ()) = tokio::join!(try_join_all(payments), async {
        eventually(DEADLINE, "queued calls share a try", have_shared).await;
        migration.rollback().await.expect("the migration ends");
    });

    paid.expect("all calls pay");
    assert_eq!(balance(&db).await, CALLS.to_string());
}

/// Each queued call holds a connection, so tries in a row would make the pool time out for other calls.
pub async fn queued_calls_share_one_wait_for_a_locked_table<D: Driver>() {
    let (postgres, migrations) = start::<D>(1).await;
    let like_create_index = "BEGIN; LOCK lock_claims_v1 IN SHARE MODE";
    let like_alter_table = "BEGIN; LOCK lock_claims_v1";

    for lock in [like_create_index, like_alter_table] {
        let db = D::pool(&postgres.url(), CALLS).await;
        Box::pin(check_locked_table::<D>(db, &migrations, lock)).await;
        postgres.query("DROP TABLE account; TRUNCATE lock_claims_v1");
    }
}

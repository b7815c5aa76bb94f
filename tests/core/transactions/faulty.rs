//! A pool on which one step fails, before or after the database has executed it.

use lock_runtime::transaction::{Database, DatabaseError, Dialect, Session};
use sqlx::PgPool;
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};

pub(crate) struct Faulty {
    pub(crate) db: PgPool,
    /// Each step has two moments. The fault comes when this reaches zero.
    pub(crate) moments: Arc<AtomicIsize>,
}

pub(crate) struct FaultySession(<PgPool as Database>::Session, Arc<AtomicIsize>);

async fn step<T>(
    moments: &AtomicIsize,
    work: impl Future<Output = Result<T, DatabaseError>>,
) -> Result<T, DatabaseError> {
    let moment = || match moments.fetch_sub(1, Ordering::SeqCst) {
        0 => Err(DatabaseError::new(None, "the connection is reset")),
        _ => Ok(()),
    };
    moment()?;
    let done = work.await?;
    moment().map(|()| done)
}

impl Database for Faulty {
    type Session = FaultySession;

    async fn connect(&self) -> Result<FaultySession, DatabaseError> {
        let session = step(&self.moments, Database::connect(&self.db)).await?;
        Ok(FaultySession(session, self.moments.clone()))
    }
}

impl Session for FaultySession {
    type Connection = sqlx::PgConnection;

    fn dialect(&self) -> Dialect {
        Dialect::Postgres
    }

    fn connection(&mut self) -> &mut Self::Connection {
        self.0.connection()
    }

    async fn query(
        &mut self,
        sql: &'static str,
        parameters: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, DatabaseError> {
        step(&self.1, self.0.query(sql, parameters)).await
    }

    async fn begin(&mut self, sql: &'static str) -> Result<(), DatabaseError> {
        step(&self.1, self.0.begin(sql)).await
    }

    async fn commit(&mut self) -> Result<(), DatabaseError> {
        step(&self.1, self.0.commit()).await
    }

    async fn rollback(&mut self) -> Result<(), DatabaseError> {
        step(&self.1, self.0.rollback()).await
    }

    fn discard(&mut self) {
        self.0.discard();
    }
}

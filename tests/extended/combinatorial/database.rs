//! A real pool whose steps are moments for an event, and fail while the database is away or read-only.

use super::world::{Replica, World};
use lock_runtime::transaction::{Database, DatabaseError, Dialect, Session};
use sqlx::{AnyConnection, AnyPool};
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct Watched {
    pub(super) world: Arc<World>,
    pub(super) replica: Arc<Replica>,
}

pub(super) struct WatchedSession(<AnyPool as Database>::Session, Watched);

impl Watched {
    /// Each step has two moments: before the database has executed it, and after that.
    async fn step<T>(
        &self,
        step: impl Future<Output = Result<T, DatabaseError>>,
    ) -> Result<T, DatabaseError> {
        self.world.at_statement(&self.replica);
        self.reach()?;
        let done = step.await?;
        self.world.at_statement(&self.replica);
        self.reach().map(|()| done)
    }

    pub(super) fn reach(&self) -> Result<(), DatabaseError> {
        if self.replica.has_ended() || self.world.is("the database is away") {
            return Err(DatabaseError::new(None, "the connection is reset"));
        }
        Ok(())
    }

    pub(super) fn write(&self, dialect: Dialect) -> Result<(), DatabaseError> {
        let code = if dialect == Dialect::Sqlite {
            "8"
        } else {
            "25006"
        };
        if self.world.is("the database is read-only") {
            return Err(DatabaseError::new(Some(code), "it is read-only"));
        }
        Ok(())
    }
}

impl Database for Watched {
    type Session = WatchedSession;

    async fn connect(&self) -> Result<WatchedSession, DatabaseError> {
        self.reach()?;
        let session = Database::connect(&self.world.db).await?;
        Ok(WatchedSession(session, self.clone()))
    }
}

impl Session for WatchedSession {
    type Connection = AnyConnection;

    fn dialect(&self) -> Dialect {
        self.0.dialect()
    }

    fn connection(&mut self) -> &mut AnyConnection {
        self.0.connection()
    }

    async fn query(
        &mut self,
        sql: &'static str,
        parameters: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, DatabaseError> {
        if !sql.starts_with("SELECT") {
            self.1.write(self.dialect())?;
        }
        self.1.step(self.0.query(sql, parameters)).await
    }

    async fn begin(&mut self, sql: &'static str) -> Result<(), DatabaseError> {
        self.1.step(self.0.begin(sql)).await
    }

    async fn commit(&mut self) -> Result<(), DatabaseError> {
        let Watched { world, replica } = &self.1;
        let commit = async {
            self.0.commit().await?;
            world.at("after the commit", replica);
            Ok(())
        };
        self.1.step(commit).await
    }

    async fn rollback(&mut self) -> Result<(), DatabaseError> {
        self.1.step(self.0.rollback()).await
    }

    async fn commit_and_begin(&mut self, sql: &'static str) -> Result<(), DatabaseError> {
        self.1.step(self.0.commit_and_begin(sql)).await
    }

    fn discard(&mut self) {
        self.0.discard();
    }
}

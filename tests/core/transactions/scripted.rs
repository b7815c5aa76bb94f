//! A database without a server, so that a test can pause time.

use lock_runtime::transaction::{Database, DatabaseError, Dialect, Session};
use std::time::Duration;

/// Each statement that contains `text` fails with `code` after `delay`. All others succeed, and return no row.
#[derive(Clone, Copy)]
pub(super) struct Scripted {
    pub(super) text: &'static str,
    pub(super) code: &'static str,
    pub(super) delay: Duration,
}

impl Database for Scripted {
    type Session = Self;

    async fn connect(&self) -> Result<Self, DatabaseError> {
        Ok(*self)
    }
}

impl Session for Scripted {
    type Connection = Self;

    fn dialect(&self) -> Dialect {
        Dialect::Postgres
    }

    fn connection(&mut self) -> &mut Self {
        self
    }

    async fn query(&mut self, sql: &str, _: &[&[u8]]) -> Result<Option<Vec<u8>>, DatabaseError> {
        self.run(sql).await.map(|()| None)
    }

    async fn begin(&mut self, sql: &str) -> Result<(), DatabaseError> {
        self.run(sql).await
    }

    async fn commit(&mut self) -> Result<(), DatabaseError> {
        Ok(())
    }

    async fn rollback(&mut self) -> Result<(), DatabaseError> {
        Ok(())
    }

    fn discard(&mut self) {}
}

impl Scripted {
    async fn run(self, sql: &str) -> Result<(), DatabaseError> {
        if !sql.contains(self.text) {
            return Ok(());
        }
        tokio::time::sleep(self.delay).await;
        Err(DatabaseError::new(Some(self.code), self.text))
    }
}

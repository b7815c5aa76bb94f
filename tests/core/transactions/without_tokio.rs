//! A custom driver can run transactions for a caller that has no tokio runtime.

use super::*;
use lock_runtime::transaction::{Database, DatabaseError, Dialect, Session};
use lock_tests::Fleet;
use std::future::poll_fn;
use std::pin::pin;
use tokio::runtime::{Handle, Runtime};

/// A pool or a session that brings its own runtime, like a driver for another executor.
struct SelfContained<T>(Option<T>, Handle);

type Inner = <PgPool as Database>::Session;

async fn within<T>(runtime: &Handle, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    let poll = poll_fn(|context| {
        let _entered = runtime.enter();
        work.as_mut().poll(context)
    });
    poll.await
}

impl<T> Drop for SelfContained<T> {
    fn drop(&mut self) {
        let _entered = self.1.enter();
        self.0 = None;
    }
}

impl Database for SelfContained<PgPool> {
    type Session = SelfContained<Inner>;

    async fn connect(&self) -> Result<Self::Session, DatabaseError> {
        let session = within(&self.1, Database::connect(self.0.as_ref().unwrap())).await?;
        Ok(SelfContained(Some(session), self.1.clone()))
    }
}

impl Session for SelfContained<Inner> {
    type Connection = Self;

    fn dialect(&self) -> Dialect {
        Dialect::Postgres
    }

    fn connection(&mut self) -> &mut Self {
        self
    }

    async fn query(
        &mut self,
        sql: &'static str,
        parameters: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, DatabaseError> {
        within(&self.1, self.0.as_mut().unwrap().query(sql, parameters)).await
    }

    async fn begin(&mut self, sql: &'static str) -> Result<(), DatabaseError> {
        within(&self.1, self.0.as_mut().unwrap().begin(sql)).await
    }

    async fn commit(&mut self) -> Result<(), DatabaseError> {
        within(&self.1, self.0.as_mut().unwrap().commit()).await
    }

    async fn rollback(&mut self) -> Result<(), DatabaseError> {
        within(&self.1, self.0.as_mut().unwrap().rollback()).await
    }

    fn discard(&mut self) {
        self.0.as_mut().unwrap().discard();
    }
}

#[test]
fn a_job_commits_once() {
    let (runtime, fleet) = (Runtime::new().unwrap(), Fleet::start(1));
    let (postgres, db) = runtime.block_on(start());
    let locks = runtime.block_on(fleet.patient_manager());
    let db = SelfContained(Some(db), runtime.handle().clone());
    let job = || {
        let job = locks
            .lock("job")
            .ttl(TTL)
            .wait(TTL)
            .tick(1)
            .transaction(&db);
        let insert = "INSERT INTO ledger DEFAULT VALUES";
        futures_executor::block_on(job.run(|tx, _| Box::pin(tx.query(insert, &[]))))
    };

    job().unwrap().unwrap();
    fleet.servers()[0].command::<()>(&["DEL", "{job}:lock-record"]);
    assert!(job().unwrap_err().is_already_done());
    assert_eq!(rows(&postgres), "1");
}

#[tokio::test]
async fn the_default_commit_and_begin_rejects_sql_without_a_commit() {
    let (_postgres, db) = start().await;
    let db = SelfContained(Some(db), Handle::current());
    let mut session = db.connect().await.unwrap();
    let error = session.commit_and_begin("BEGIN").await.unwrap_err();
    assert!(error.to_string().contains("no `COMMIT`"), "{error}");
}

//! `client_connection_check_interval`, on servers that accept it and on those that reject it.

use super::scripted::Scripted;
use super::*;
use lock_runtime::LockRequest;
use lock_runtime::transaction::{Database, DatabaseError, Dialect, Session};
use lock_tests::logs;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

const SETTING: &str = "client_connection_check_interval";
const ADVICE: &str = "set statement_timeout below 10 s, and lock_timeout too";

/// Wraps a pool or its session. The server raises an error in place of the setting.
#[derive(Clone)]
struct Rejecting<T> {
    inner: T,
    rules: Arc<Rules>,
}

#[derive(Default)]
struct Rules {
    code: &'static str,
    message: &'static str,
    /// Whether the body's script also fails without the setting.
    has_other_cause: bool,
    rejections: AtomicU32,
}

impl Database for Rejecting<PgPool> {
    type Session = Rejecting<<PgPool as Database>::Session>;

    async fn connect(&self) -> Result<Self::Session, DatabaseError> {
        let inner = Database::connect(&self.inner).await?;
        let rules = self.rules.clone();
        Ok(Rejecting { inner, rules })
    }
}

impl<S: Session> Session for Rejecting<S> {
    type Connection = S::Connection;

    fn dialect(&self) -> Dialect {
        Dialect::Postgres
    }

    fn connection(&mut self) -> &mut S::Connection {
        self.inner.connection()
    }

    async fn query(
        &mut self,
        sql: &'static str,
        parameters: &[&[u8]],
    ) -> Result<Option<Vec<u8>>, DatabaseError> {
        self.inner.query(sql, parameters).await
    }

    async fn begin(&mut self, sql: &'static str) -> Result<(), DatabaseError> {
        let rules = &self.rules;
        let is_for_body = sql.contains("lock_runtime.transaction");
        if !(sql.contains(SETTING) || is_for_body && rules.has_other_cause) {
            return self.inner.begin(sql).await;
        }

        rules.rejections.fetch_add(1, SeqCst);
        let Rules { code, message, .. } = **rules;
        let script = format!("BEGIN; DO $$BEGIN RAISE '{message}' USING ERRCODE = '{code}'; END$$");
        self.inner.begin(script.leak()).await
    }

    async fn commit(&mut self) -> Result<(), DatabaseError> {
        self.inner.commit().await
    }

    async fn rollback(&mut self) -> Result<(), DatabaseError> {
        self.inner.rollback().await
    }

    fn discard(&mut self) {
        self.inner.discard();
    }
}

fn rejecting(db: &PgPool, rules: Rules) -> Rejecting<PgPool> {
    let (inner, rules) = (db.clone(), Arc::new(rules));
    Rejecting { inner, rules }
}

fn rejection(code: &'static str) -> Rules {
    Rules {
        code,
        message: SETTING,
        ..Rules::default()
    }
}

/// One request that needs Redis, and one whose claim shares the body's transaction.
fn requests() -> [LockRequest; 2] {
    let lock = |key| alone().lock(key).ttl(TTL);
    [lock("required"), lock("optional").redis_is_optional()]
}

/// Makes a call, and returns the setting that its body had.
async fn interval<D>(lock: LockRequest, db: &D) -> Result<String, LockError>
where
    D: Database<Session: Session<Connection = sqlx::PgConnection>>,
{
    const SHOW: &str = "SHOW client_connection_check_interval";
    let call = lock.transaction(db);
    let shown = call.run(|tx, _| Box::pin(sqlx::query_scalar(SHOW).fetch_one(tx)));
    Ok(shown.await?.unwrap())
}

#[tokio::test]
async fn only_the_bodys_transaction_has_the_setting() {
    lock_tests::require_own_process();
    let (postgres, _) = start().await;
    let db = connect(&postgres.url(), 1).await;
    for lock in requests() {
        assert_eq!(interval(lock, &db).await.unwrap(), "1s");
        let after = sqlx::query_scalar::<_, String>("SHOW client_connection_check_interval");
        assert_eq!(after.fetch_one(&db).await.unwrap(), "0");
    }
}

async fn assert_turned_off_by(code: &'static str) {
    logs::capture();
    let (_postgres, pool) = start().await;
    let db = rejecting(&pool, rejection(code));

    let [required, optional] = requests().map(|lock| interval(lock, &db));
    tokio::try_join!(required, optional).unwrap();
    let rejections = db.rules.rejections.load(SeqCst);
    for lock in requests() {
        interval(lock, &db).await.unwrap();
    }

    assert_eq!(db.rules.rejections.load(SeqCst), rejections);
    let log = logs::captured();
    assert_eq!(log.matches(ADVICE).count(), 1, "{log}");
    assert!(!log.contains("ERROR"), "{log}");
}

#[tokio::test]
async fn an_old_server_turns_it_off() {
    assert_turned_off_by("42704").await;
}

#[tokio::test]
async fn a_server_on_another_platform_turns_it_off() {
    assert_turned_off_by("22023").await;
}

#[tokio::test]
async fn a_server_that_does_not_support_it_turns_it_off() {
    assert_turned_off_by("0A000").await;
}

#[tokio::test]
async fn a_role_that_may_not_set_it_turns_it_off() {
    assert_turned_off_by("42501").await;
}

#[tokio::test(start_paused = true)]
async fn a_rejection_after_the_deadline_is_retried() {
    lock_tests::require_own_process();
    let ttl = Duration::from_secs(3);
    let db = Scripted {
        text: SETTING,
        code: "42704",
        delay: ttl + Duration::from_secs(1),
    };

    let lock = alone().lock("k").ttl(ttl).redis_is_optional();
    let call = lock.transaction(db);
    let ended = call.run(|_, _| Box::pin(async { Err::<(), _>("the body has run") }));
    assert_eq!(ended.await.unwrap(), Err("the body has run"));
}

#[tokio::test]
async fn an_error_with_another_cause_leaves_it_on() {
    logs::capture();
    let (_postgres, pool) = start().await;
    for code in ["0A000", "42501"] {
        let rules = Rules {
            has_other_cause: true,
            ..rejection(code)
        };
        let db = rejecting(&pool, rules);
        for lock in requests() {
            interval(lock, &db).await.unwrap_err();
        }
        assert_eq!(db.rules.rejections.load(SeqCst), 4, "two for each call");
    }

    // The first attempt reaches a standby, and the second one the primary.
    let rules = Rules {
        message: "cannot use serializable mode in a hot standby",
        ..rejection("0A000")
    };
    let db = rejecting(&pool, rules);
    for lock in requests() {
        interval(lock, &db).await.unwrap();
    }

    for lock in requests() {
        assert_eq!(interval(lock, &pool).await.unwrap(), "1s");
    }
    assert!(!logs::captured().contains(ADVICE));
}

//! Each ending of each kind of call has one outcome in its span, and one in each counter.

use super::metrics_recorder::{self, counter};
use super::trace_recorder::TraceRecorder;
use lock_runtime::transaction::create_table;
use lock_runtime::{Lease, LockManager};
use lock_tests::{DEADLINE, Postgres, eventually};
use sqlx::{PgConnection, PgPool};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

const HOUR: Duration = Duration::from_hours(1);

const PLAIN: &[&str] = &["plain", "finish", "permits"];
const STORES: &[&str] = &["job", "remember"];
const WITH_RECEIPT: &[&str] = &["job in a table", "remember in a table"];
const TRANSACTION: &[&str] = &["transaction", "job in a table", "remember in a table"];
const NO_TRANSACTION: &[&str] = &["plain", "finish", "permits", "job", "remember"];

/// The kinds, their ending, and the outcomes of the span, of `lock_acquisitions_total` and of `lock_transactions_total`.
#[rustfmt::skip]
const ENDINGS: &[(&[&str], &str, [&str; 3])] = &[
    (NO_TRANSACTION,  "ok",          ["done",           "acquired",     ""]),
    (TRANSACTION,     "ok",          ["done",           "acquired",     "committed"]),
    (NO_TRANSACTION,  "err",         ["done",           "acquired",     ""]),
    (TRANSACTION,     "err",         ["done",           "acquired",     "failed"]),
    (NO_TRANSACTION,  "lost",        ["lost",           "acquired",     ""]),
    (TRANSACTION,     "lost",        ["lost",           "acquired",     "lost"]),
    (NO_TRANSACTION,  "panic",       ["panicked",       "acquired",     ""]),
    (TRANSACTION,     "panic",       ["panicked",       "acquired",     "failed"]),
    (&["plain", "permits", "job"], "dropped", ["cancelled", "acquired", ""]),
    (&["transaction", "job in a table"], "dropped", ["cancelled", "acquired", "failed"]),
    (&["finish", "remember"], "dropped", ["done",       "acquired",     ""]),
    (&["remember in a table"], "dropped", ["done",      "acquired",     "committed"]),
    (NO_TRANSACTION,  "busy",        ["busy",           "busy",         ""]),
    (TRANSACTION,     "busy",        ["busy",           "busy",         ""]),
    (NO_TRANSACTION,  "no nodes",    ["no_quorum",      "no_quorum",    ""]),
    (TRANSACTION,     "no nodes",    ["no_quorum",      "no_quorum",    ""]),
    (NO_TRANSACTION,  "shutdown",    ["refused",        "refused",      ""]),
    (TRANSACTION,     "shutdown",    ["refused",        "refused",      ""]),
    (PLAIN,           "again",       ["done",           "acquired",     ""]),
    (STORES,          "again",       ["already_done",   "already_done", ""]),
    (WITH_RECEIPT,    "receipt",     ["already_done",   "already_done", "replayed"]),
    (TRANSACTION,     "no database", ["no_database",    "no_database",  "no_database"]),
    (TRANSACTION,     "no table",    ["cannot_commit",  "refused",      "cannot_commit"]),
    (TRANSACTION,     "ignored",     ["cannot_commit",  "acquired",     "cannot_commit"]),
    (TRANSACTION,     "conflict",    ["rolled_back",    "acquired",     "rolled_back"]),
    (TRANSACTION,     "no answer",   ["commit_unknown", "acquired",     "commit_unknown"]),
    (TRANSACTION,     "ended",       ["lost",           "acquired",     "lost"]),
];

const AT_COMMIT: [&str; 3] = [
    "CREATE TABLE at_commit (statement text)",
    "CREATE FUNCTION run() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN EXECUTE NEW.statement; RETURN NULL; END'",
    "CREATE CONSTRAINT TRIGGER run AFTER INSERT ON at_commit INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION run()",
];

#[derive(Clone)]
struct Case {
    name: &'static str,
    kind: &'static str,
    ending: &'static str,
    locks: LockManager,
    db: PgPool,
    began: Arc<Notify>,
    go: Arc<Notify>,
}

impl Case {
    async fn body(self, lease: Arc<Lease>, tx: Option<&mut PgConnection>) -> Result<(), ()> {
        self.began.notify_one();
        let statement = match self.ending {
            "err" => return Err(()),
            "panic" => panic!("as planned"),
            "dropped" => {
                self.go.notified().await;
                return Ok(());
            }
            "lost" => {
                drop(self.locks.force_release(lease.key()).await);
                drop(lease.extend().await);
                return std::future::pending().await;
            }
            "ignored" => "SELECT 1 / 0",
            "ended" => "ROLLBACK",
            "conflict" => {
                "INSERT INTO at_commit VALUES ('DO $$ BEGIN RAISE serialization_failure; END $$')"
            }
            "no answer" => {
                "INSERT INTO at_commit VALUES ('SELECT pg_terminate_backend(pg_backend_pid()), pg_sleep(60)')"
            }
            _ => return Ok(()),
        };
        drop(sqlx::query(statement).execute(tx.unwrap()).await);
        Ok(())
    }

    async fn call(self, name: &'static str) {
        let lock = self.locks.lock(self.name).name(name).ttl(HOUR / 60);
        let (db, case, other) = (self.db.clone(), self.clone(), self.clone());
        let body = move |lease| other.body(lease, None);
        macro_rules! in_table {
            ($lock:expr) => {
                drop(
                    $lock
                        .transaction(db)
                        .run(|tx, lease| Box::pin(case.body(lease, Some(tx))))
                        .await,
                )
            };
        }
        match self.kind {
            "plain" => drop(lock.run(body).await),
            "finish" => drop(lock.finish_on_cancel().run(body).await),
            "permits" => drop(lock.permits(1).run(body).await),
            "job" => drop(lock.tick(1).run(body).await),
            "remember" => drop(lock.remember(HOUR).run(body).await),
            "transaction" => in_table!(lock),
            "job in a table" => in_table!(lock.tick(1)),
            _ => in_table!(lock.remember(HOUR)),
        }
    }

    async fn cause(mut self, postgres: &Postgres) {
        let mut held = None;
        match self.ending {
            "busy" => held = Some(self.locks.lock(self.name).ttl(HOUR / 60).acquire().await),
            "no nodes" => self.locks = LockManager::unavailable(),
            "shutdown" => drop(self.locks.shutdown(Duration::ZERO).await),
            "again" => self.clone().call("before").await,
            "receipt" => {
                self.clone().call("before").await;
                self.locks = LockManager::in_memory();
            }
            "no database" => {
                self.db = PgPool::connect_lazy(&postgres.url()).unwrap();
                self.db.close().await;
            }
            "no table" => {
                let url = postgres.url().replace("/postgres?", "/template1?");
                self.db = PgPool::connect_lazy(&url).unwrap();
            }
            _ => {}
        }
        let call = tokio::spawn(self.clone().call(self.name));
        if self.ending == "dropped" {
            self.began.notified().await;
            call.abort();
        }
        drop((call.await, held));
        self.go.notify_one();
    }
}

/// The outcomes that a counter has for this name, each as often as it was counted.
fn counted(metric: &str, name: &str) -> String {
    let all = metrics_recorder::all().into_iter();
    let labels = all
        .filter(|(other, _)| other == metric)
        .flat_map(|(_, labels)| labels);
    let outcomes: std::collections::BTreeSet<_> = labels.map(|(_, value)| value).collect();
    let repeated = outcomes.into_iter().map(|outcome| {
        let count = counter(metric, &[("name", name), ("outcome", &outcome)]);
        outcome.repeat(count.unwrap_or(0).try_into().unwrap())
    });
    repeated.collect()
}

pub(super) async fn check_each(recorder: &TraceRecorder) {
    let postgres = Postgres::start();
    postgres.query(&AT_COMMIT.join(";"));
    let db = PgPool::connect(&postgres.url()).await.unwrap();
    create_table(&db).await.unwrap();
    let mut wrong = Vec::new();
    for &(kinds, ending, expected) in ENDINGS {
        for &kind in kinds {
            let name = &*format!("{kind}, {ending}").leak();
            let case = Case {
                name,
                kind,
                ending,
                locks: LockManager::in_memory(),
                db: db.clone(),
                began: Arc::default(),
                go: Arc::default(),
            };
            case.cause(&postgres).await;
            let span = eventually(DEADLINE, name, || {
                recorder.calls(name).pop().filter(|span| span.is_closed)
            });
            let found = [
                span.await.fields["outcome"].clone(),
                counted("lock_acquisitions_total", name),
                counted("lock_transactions_total", name),
            ];
            if found != expected {
                wrong.push((name, found));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

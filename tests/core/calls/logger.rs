//! A logger cannot change what a call does, and users' text cannot forge or flood its lines.

use crate::jobs::support::{MINUTE, SECOND, SUCCESSES, begun, pod, until, work};
use lock_runtime::{LockError, distributed_lock};
use lock_tests::Postgres;
use std::io;
use std::sync::{Arc, Mutex};
use tokio::spawn;
use tracing_subscriber::fmt::format::FmtSpan;

/// The output of `tracing-subscriber`, with each span event. Without a buffer, each write panics, as on a full disk.
#[derive(Clone)]
struct Log(Option<Arc<Mutex<Vec<u8>>>>);

impl Log {
    fn install(buffer: Option<Arc<Mutex<Vec<u8>>>>) -> Self {
        lock_tests::require_own_process();
        let log = Self(buffer);
        let writer = log.clone();
        tracing_subscriber::fmt()
            .with_max_level(tracing::Level::DEBUG)
            .with_span_events(FmtSpan::FULL)
            .with_ansi(false)
            .with_writer(move || writer.clone())
            .init();
        log
    }

    fn text(&self) -> String {
        String::from_utf8(self.0.as_ref().unwrap().lock().unwrap().clone()).unwrap()
    }
}

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &self.0 {
            Some(buffer) => buffer.lock().unwrap().write(bytes),
            None => std::panic::resume_unwind(Box::new("the disk is full")),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[distributed_lock(key = "report", cron = "0 3 * * *", max_hold = "10m", name = "report")]
async fn fails_once() -> anyhow::Result<()> {
    work().await;
    anyhow::ensure!(SUCCESSES.get() > 1, "the first run fails");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn repeat_survives_a_logger_that_panics() {
    Log::install(None);
    let repeat = spawn(pod().repeat(fails_once));
    until("02 05:00").await;
    assert_eq!(begun(), ["01 03:00", "01 03:20", "02 03:00"]);
    assert!(!repeat.is_finished());
}

#[distributed_lock(key = "order:{id}", ttl = "30s", on_cancel = finish)]
async fn finishes(id: &'static str) -> Result<u8, LockError> {
    tokio::time::sleep(SECOND).await;
    Ok(7)
}

#[tokio::test(start_paused = true)]
async fn calls_and_leaders_survive_a_logger_that_panics() {
    Log::install(None);
    let locks = pod();
    let (first, second) = locks
        .scope(async { tokio::join!(finishes("1"), finishes("1")) })
        .await;
    assert_eq!(first.unwrap(), 7);
    assert!(second.unwrap_err().is_busy());

    let mut terms = 0;
    let leader = locks.lead("leader").ttl(MINUTE).restart().run(|_| {
        terms += 1;
        std::future::ready(if terms < 3 {
            Err("it fails")
        } else {
            Ok(terms)
        })
    });
    assert_eq!(leader.await.unwrap(), 3);
    locks.shutdown(MINUTE).await;
}

#[distributed_lock(key = "rejected", ttl = "30s", database = db, transaction = _tx)]
async fn rejected(db: &sqlx::PgPool) -> Result<(), LockError> {
    Ok(())
}

#[tokio::test]
async fn a_key_and_a_message_of_the_database_stay_in_their_line() {
    let postgres = Postgres::start();
    postgres.query(lock_runtime::transaction::CREATE_TABLE);
    postgres.query(
        r"CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN RAISE '%', E'b\nERROR forged \x1b[2J' || repeat('x', 100000); END$$;
          CREATE TRIGGER reject BEFORE INSERT ON lock_claims_v1 FOR EACH ROW EXECUTE FUNCTION reject()",
    );
    let db = sqlx::PgPool::connect(&postgres.url()).await.unwrap();
    let log = Log::install(Some(Arc::default()));

    let locks = lock_runtime::LockManager::in_memory();
    locks.scope(finishes("a\nERROR forged")).await.unwrap();
    locks.scope(rejected(&db)).await.unwrap_err();

    let text = log.text();
    assert!(
        !text.contains("\nERROR forged") && !text.contains('\x1b'),
        "{text}"
    );
    assert!(text.contains(r"key=order:a\nERROR forged"), "{text}");
    assert!(text.contains(r"b\nERROR forged \u{1b}[2J"), "{text}");
    assert!(text.lines().all(|line| line.len() < 5_000));
}

#[distributed_lock(
    key = "tenant:{tenant}",
    cron = "@daily",
    max_hold = "10m",
    name = "tenant"
)]
async fn always_fails(tenant: usize) -> anyhow::Result<()> {
    anyhow::bail!("{}", "no connection to the mail server; ".repeat(5))
}

#[tokio::test(start_paused = true)]
async fn the_collected_errors_of_many_jobs_are_cut_off() {
    lock_tests::logs::capture();
    spawn(pod().repeat(|| async {
        let mut errors = Vec::new();
        for tenant in 0..100 {
            errors.extend(always_fails(tenant).await.err().map(|it| it.to_string()));
        }
        errors.is_empty().then_some(()).ok_or(errors)
    }));
    until("01 00:01").await;
    let lines = crate::jobs::support::logged("job failed");
    assert_eq!(lines.len(), 100);
    for line in lines {
        assert!(line.len() < 5_000 && line.contains("more bytes)"), "{line}");
    }
}

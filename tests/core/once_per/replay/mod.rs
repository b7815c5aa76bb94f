//! `assert_replays` catches each harmful edit of a payment, and passes the harmless ones.

mod deployed;
mod fields;
mod file;
mod harmful_edits;
mod harmless_edits;
mod locks;
mod router;
mod settings;
mod setup;

use crate::transactions::*;
use lock_runtime::distributed_lock;
use lock_runtime::transaction::assert_replays;
use lock_tests::drivers::replay::panic_of;
use sqlx::SqlitePool;
use std::fmt::Debug;
use std::path::PathBuf;

/// The file of a test, in a folder that does not exist yet.
struct Recording {
    path: PathBuf,
    _folder: tempfile::TempDir,
}

impl Recording {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self {
            path: folder.path().join("tests/payments.replay.json"),
            _folder: folder,
        }
    }

    async fn of<E: Debug>(calls: impl AsyncFn(&SqlitePool) -> Result<(), E>) -> Self {
        let recording = Self::new();
        recording.assert_adds(&calls).await;
        recording
    }

    fn text(&self) -> Option<String> {
        std::fs::read_to_string(&self.path).ok()
    }

    /// Edits an entry, as a user does after a deliberate change.
    fn edit(&self, key: &str, edit: impl FnOnce(&mut serde_json::Map<String, serde_json::Value>)) {
        let mut file: serde_json::Value = serde_json::from_str(&self.text().unwrap()).unwrap();
        edit(file["entries"][key].as_object_mut().unwrap());
        std::fs::write(&self.path, file.to_string()).unwrap();
    }

    /// Runs the test on a new database, and returns its message if it fails.
    async fn run<E: Debug>(
        &self,
        calls: impl AsyncFnOnce(&SqlitePool) -> Result<(), E>,
    ) -> Option<String> {
        let db = sqlite().await;
        panic_of(Box::pin(assert_replays(&db, &self.path, calls(&db)))).await
    }

    async fn assert_adds<E: Debug>(&self, calls: impl AsyncFn(&SqlitePool) -> Result<(), E>) {
        let message = self.run(&calls).await.expect("it has new keys");
        assert!(message.contains("Commit that file"), "{message}");
        assert_eq!(self.run(&calls).await, None);
    }

    async fn assert_fails<E: Debug>(
        &self,
        calls: impl AsyncFnOnce(&SqlitePool) -> Result<(), E>,
        parts: &[&str],
    ) {
        let before = self.text();
        let message = self.run(calls).await.expect(parts[0]);
        for part in parts {
            assert!(message.contains(part), "{part}: {message}");
        }
        assert_eq!(self.text(), before);
    }
}

#[distributed_lock(key = "wallet", once_per = "replay-debit:{id}", ttl = "30s", database = db, transaction = _tx, name = "replay::debit")]
async fn debit(db: &SqlitePool, id: u8, cents: u8) -> Result<u8, Error> {
    match cents {
        0 => Err(sqlx::Error::RowNotFound.into()),
        _ => Ok(100 - cents),
    }
}

async fn one_debit(db: &SqlitePool) -> Result<(), Error> {
    debit(db, 1, 30).await.map(drop)
}

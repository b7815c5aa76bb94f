//! Each of this crate's messages loses its key, and no other text changes.

use std::sync::Arc;
use std::time::Duration;

use super::without_keys;
use crate::error::{LockError, ReleaseError};
use crate::key::LockKey;

/// Returns the example after this one. The `match` makes a new variant need its own.
fn next(error: &LockError, key: LockKey) -> Option<LockError> {
    let (time, reason) = (Duration::ZERO, Arc::from("the end"));
    Some(match error {
        LockError::Busy { .. } => LockError::NotDue { key, due_in: time },
        LockError::NotDue { .. } => LockError::no_quorum(&key, reason, Vec::new()),
        LockError::NoQuorum { .. } => LockError::Lost {
            key,
            elapsed: time,
            reason,
            votes: Vec::new(),
        },
        LockError::Lost { .. } => LockError::AlreadyHeld { key, by: "pay" },
        LockError::AlreadyHeld { .. } => LockError::invalid_key(&key, &reason),
        LockError::InvalidKey { .. } => LockError::InvalidTtl {
            setting: "hold_at_least",
            key,
            reason,
        },
        LockError::InvalidTtl { .. } => LockError::InvalidTick { key, reason },
        LockError::InvalidTick { .. } => LockError::invalid_call(&key, reason),
        LockError::InvalidCall { .. } => LockError::Conflict { key },
        LockError::Conflict { .. } => LockError::NodesFull { key },
        LockError::NodesFull { .. } => LockError::Unreadable { key, reason },
        LockError::Unreadable { .. } => LockError::shutting_down(&key),
        LockError::ShuttingDown {
            has_started: false, ..
        } => LockError::ShuttingDown {
            key,
            elapsed: time,
            has_started: true,
        },
        LockError::ShuttingDown { .. } => LockError::overloaded(&key, reason),
        LockError::Overloaded { .. } => LockError::InDoubt { key, age: time },
        LockError::InDoubt { .. } => LockError::DatabaseDown { key, reason },
        LockError::DatabaseDown { .. } => LockError::RolledBack { key, reason },
        LockError::RolledBack { .. } => LockError::TransactionRefused { key, reason },
        LockError::TransactionRefused { .. } => LockError::CommitUnknown { key, reason },
        // A real job provides `AlreadyDone`, and `NotConfigured` has no key.
        LockError::CommitUnknown { .. }
        | LockError::AlreadyDone { .. }
        | LockError::NotConfigured { .. } => return None,
    })
}

fn errors(key: &LockKey) -> Vec<String> {
    let key = || key.clone();
    let first = LockError::busy(&key(), Duration::ZERO, Vec::new());
    let paused = first.clone().paused_if(true);
    let errors = std::iter::successors(Some(first), |error| next(error, key())).chain([paused]);
    let of_releases = [
        ReleaseError::Expired { key: key() },
        ReleaseError::NotOwner {
            key: key(),
            votes: Vec::new(),
        },
        ReleaseError::Unreachable {
            key: key(),
            votes: Vec::new(),
        },
    ];
    let errors = errors.map(|error| error.to_string());
    errors
        .chain(of_releases.iter().map(ToString::to_string))
        .collect()
}

#[tokio::test]
async fn each_error_loses_only_its_key() {
    let key = LockKey::from("a `secret` \"lock \n");
    let locks = crate::LockManager::in_memory();
    let job = || locks.lock(&key).tick(1).run(|_| async {});
    job().await.expect("the first run");
    let done = job().await.expect_err("it is done").to_string();

    for error in errors(&key).into_iter().chain([done]) {
        for text in [
            format!("cannot pay: {error}."),
            format!("{:?}.", format!("\n{error}")),
        ] {
            let clean = without_keys(&text, []);
            assert!(!clean.contains("secret") && clean.ends_with('.'), "{clean}");
        }
    }
    assert_eq!(without_keys("no: lock `order:sec", []), "no: lock");
}

#[test]
fn other_errors_keep_their_text() {
    for text in [
        "cannot unlock `vault.kdbx`: wrong password",
        "cannot lock `vault.kdbx`: wrong password",
        "failed to lock `vault.kdbx` for writing",
        "no room for block `7`: disk full",
        "the clock ` is wrong",
        "could not take lock `file.db is gone; more text",
        "file lock `a.db` was already taken",
        "unknown block key \"a\"",
    ] {
        assert_eq!(without_keys(text, []), text);
    }
}

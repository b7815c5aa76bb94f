//! Each of this crate's messages loses its key, and no other text changes.

use std::sync::Arc;
use std::time::Duration;

use super::without_keys;
use crate::error::{LockError, ReleaseError};
use crate::key::LockKey;

fn errors(key: &LockKey) -> Vec<String> {
    let (time, reason) = (Duration::ZERO, || Arc::from("the end"));
    let key = || key.clone();
    let errors = [
        LockError::busy(&key(), time, Vec::new()),
        LockError::NotDue {
            key: key(),
            due_in: time,
        },
        LockError::no_quorum(&key(), "not acquired: the end", Vec::new()),
        LockError::no_quorum(&key(), "any other reason", Vec::new()),
        LockError::Lost {
            key: key(),
            elapsed: time,
            reason: reason(),
            votes: Vec::new(),
        },
        LockError::AlreadyHeld {
            key: key(),
            by: "pay",
        },
        LockError::invalid_key(&key(), "the end"),
        LockError::InvalidTtl {
            setting: "hold_at_least",
            key: key(),
            reason: reason(),
        },
        LockError::InvalidTick {
            key: key(),
            reason: reason(),
        },
        LockError::invalid_call(&key(), reason()),
        LockError::Conflict { key: key() },
        LockError::NodesFull { key: key() },
        LockError::Unreadable {
            key: key(),
            reason: reason(),
        },
        LockError::shutting_down(&key()),
        LockError::overloaded(&key(), reason()),
        LockError::InDoubt {
            key: key(),
            age: time,
        },
        LockError::DatabaseDown {
            key: key(),
            reason: reason(),
        },
        LockError::RolledBack {
            key: key(),
            reason: reason(),
        },
        LockError::TransactionRefused {
            key: key(),
            reason: reason(),
        },
        LockError::CommitUnknown {
            key: key(),
            reason: reason(),
        },
    ];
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
    let errors = errors.iter().map(ToString::to_string);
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

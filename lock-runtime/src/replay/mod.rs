//! A test that records the keys and results of some calls in a file, and later requires that they find them again.

mod fields;
mod file;
mod problems;

use std::fmt::Debug;
use std::mem;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Arc;

use futures_util::FutureExt;

use crate::context::TestMode;
use crate::context::replay_log::{Observed, ReplayLog};
use crate::database::test_table::{self, Records};
use crate::database::{Database, DatabaseError, table};
use crate::error::panic_text;
use crate::manager::LockManager;
use crate::util::mutex::Locked;
use crate::util::opaque::opaque_future;
use crate::util::wall_clock::WallClock;
use file::Entries;

/// Tests that `calls` still replay the results, and take the keys, that an earlier run has recorded in `file`.
///
/// It catches the edits that harm retries or a rollout, such as swapped placeholders, a renamed lock key, a shorter
/// `remember`, another schedule, or a new field in a request or a result. Commit `file`, whose path is relative to the package's root under `cargo test`.
///
/// `database` must be new for each run. This function creates `lock_claims_v1` there, loads the file's results, and runs
/// `calls` in the [`scope`](LockManager::scope) of its own in-memory manager, on which every job is due. A replayed call
/// does not run its body, so each call must work on the test's own inserts alone. No key or request may contain today's
/// date or a random value, and each `remember` and schedule must be the same in every run of the test. `docs/guide/testing.md` has an example.
///
/// It works with every driver, and each test needs its own file. It checks each job, each call with `once_per` or with
/// `remember` and `database`, and each plain lock outside any other lock, except semaphores. It skips a call in the
/// body of a function with a stored result, so also call that function directly. A function with `manager = …` must get
/// the test's manager, from [`installed`](crate::installed) inside the calls. The manager has the real date, so if a
/// job puts its due time into a payment's key, run the job with nothing to pay, and call that payment directly.
///
/// The test only adds to its file, and no flag accepts a change. After a deliberate change, delete the entry or field
/// that the message names. It cannot see these edits:
///
/// - A new field of a result, if `skip_serializing_if` hides it, or another variant has a field of that name in the
///   same place. Calls of the builder API count as one function here, unless they have a `name`.
/// - Another type for a field that is `null` in every recorded result, or another meaning of a value. Assert the
///   values.
/// - A job that loses its `transaction`, or gets another `tick` expression.
/// - A renamed plain lock whose key another plain lock still takes, or the lock of a second attribute above the job's
///   or the payment's.
/// - A lock that one copy of a payment loses, if that copy lacked it when it was recorded. To record it, delete the
///   entry's `locks_of_every_call`.
///
/// # Panics
///
/// Panics if a recorded result is not replayed, a recorded job key or lock key is not used, `remember` is shorter or a
/// schedule is different than recorded (except in the period of `every`), a replayed value has a field that no result of its function has, or a call ends
/// without a stored result, even if `calls` ignores its error. It then leaves the file unchanged.
///
/// It also panics after it has added new keys or settings to the file, so that a missing or outdated file never passes in CI.
#[expect(clippy::panic, reason = "it is an assertion for tests")]
pub async fn assert_replays<E: Debug>(
    database: &impl Database,
    file: impl AsRef<Path>,
    calls: impl Future<Output = Result<(), E>>,
) {
    if let Err(message) = check(database, file.as_ref(), calls).await {
        panic!("{message}");
    }
}

/// Returns the message of a failed test.
async fn check<E: Debug>(
    database: &impl Database,
    path: &Path,
    calls: impl Future<Output = Result<(), E>>,
) -> Result<(), String> {
    let recorded = opaque_future(prepare(database, path)).await?;

    let log = Arc::new(ReplayLog::default());
    let mode = TestMode::Replay(Arc::clone(&log));
    let calls = LockManager::for_tests(&WallClock::starting_now(), mode).scope(calls);
    // A failed assertion on a response would hide the log, which explains it.
    let failure = match AssertUnwindSafe(calls).catch_unwind().await {
        Ok(Ok(())) => None,
        Ok(Err(error)) => Some(format!("The calls returned an error: {error:?}")),
        Err(panic) => Some(format!("The calls {}", panic_text(&*panic))),
    };
    let seen = mem::take(&mut *log.locked());
    let records = opaque_future(test_table::list(database)).await;
    let records = records.map_err(|error| table_error(&error))?;

    let mut problems = problems::of_calls(&recorded, &seen, &records);
    let failure = failure.map(|failure| problems::of_failure(failure, &recorded, &seen));
    // After a failure, the remaining calls were not made, so their keys would look lost.
    problems.extend(failure.or_else(|| problems::of_unused(&recorded, &seen)));
    if problems.is_empty() && seen.calls.is_empty() && seen.plain_locks.is_empty() {
        problems.push("The calls used no result key, job key or plain lock.".to_owned());
    }
    let name = path.display();
    if !problems.is_empty() {
        let problems = problems.join("\n- ");
        return Err(format!("the replay of {name} has failed:\n- {problems}"));
    }

    let entries = extended(recorded.clone(), seen, &records);
    if entries == recorded {
        return Ok(());
    }
    file::write(path, &entries).map_err(|error| format!("cannot write {name}: {error}"))?;
    Err(format!(
        "added new keys or settings to {name}. Commit that file, and run the test again."
    ))
}

/// Creates the table, and loads the file's results into it.
async fn prepare(database: &impl Database, path: &Path) -> Result<Entries, String> {
    let failed = |error| table_error(&error);
    table::prepare(database, None).await.map_err(failed)?;
    if test_table::has_rows(database).await.map_err(failed)? {
        let problem = "the table lock_claims_v1 has rows. Each run of this test needs a new test database, and its setup \
                       must not call a guarded function or `create_table`.";
        return Err(problem.to_owned());
    }

    let recorded =
        file::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let results = recorded
        .iter()
        .filter_map(|(key, entry)| Some((key.clone(), entry.record.clone()?)));
    test_table::load(database, &results.collect())
        .await
        .map_err(failed)?;
    Ok(recorded)
}

fn table_error(error: &DatabaseError) -> String {
    format!("cannot use the table lock_claims_v1: {error}")
}

/// Adds the new entries, lock keys and settings, and raises `remember`. The calls have passed, so nothing is lost.
fn extended(mut entries: Entries, seen: Observed, records: &Records) -> Entries {
    for (key, call) in seen.calls {
        let record = records.get(&key).filter(|_| call.schedule.is_none());
        let entry = entries.entry(key).or_default();
        entry.record = entry.record.take().or(record.cloned());
        entry.schedule = entry.schedule.take().or(call.schedule);
        entry.remember_ms = call.remember_ms;
        match &mut entry.locks_of_every_call {
            // A replay skips the body, so a stored cart's retry takes locks that it did not take in the first run.
            // Only locks that are new to the entry are therefore added.
            Some(locks) => locks.extend(&call.locks_of_every_call - &entry.locks),
            None => entry.locks_of_every_call = Some(call.locks_of_every_call),
        }
        entry.locks.extend(call.locks);
    }
    for key in seen.plain_locks {
        entries.entry(key).or_default().is_plain_lock = true;
    }
    entries
}

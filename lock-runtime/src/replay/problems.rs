//! Compares the calls of a replay test with its file and the table, and explains each difference.

use super::file::{Entries, Entry, RESULT};
use crate::context::replay_log::{CallsOfKey, Observed, Problem};
use crate::database::test_table::Records;
use crate::error::LockError;
use crate::util::fmt::Escaped;

const IF_DELIBERATE: &str = "If the change is deliberate, follow docs/operations/rollouts.md";

fn listed<'a>(keys: impl Iterator<Item = &'a String>) -> Option<String> {
    let keys: Vec<_> = keys.map(|key| format!("`{}`", Escaped(key))).collect();
    (!keys.is_empty()).then(|| keys.join(", "))
}

/// Returns what is wrong with the calls that were made.
pub(super) fn of_calls(recorded: &Entries, observed: &Observed, records: &Records) -> Vec<String> {
    let mut problems = Vec::new();
    for (key, call) in &observed.calls {
        let has_result = records.get(key).is_some_and(|it| it.starts_with(RESULT));
        let lost = recorded.get(key).and_then(|entry| lost_locks(entry, call));
        for problem in outcome(call, has_result).into_iter().chain(lost) {
            problems.push(format!(
                "The call with the key `{}` {problem}",
                Escaped(key)
            ));
        }
    }

    let is_unseen = |key: &&String| {
        !recorded.contains_key(*key)
            && !observed.calls.contains_key(*key)
            && !observed.inner.contains(*key)
    };
    if let Some(unseen) = listed(records.keys().filter(is_unseen)) {
        problems.push(format!(
            "Another manager has written {unseen}. A function with `manager = …` must get the test's manager, from \
             `lock_runtime::installed()` inside the calls."
        ));
    }
    problems
}

fn outcome(call: &CallsOfKey, has_result: bool) -> Option<String> {
    Some(match &call.problem {
        None if call.is_job || has_result => return None,
        None => "ended without a stored result, because it was stopped, its value cannot be stored, or it uses another \
                 database."
            .to_owned(),
        Some(Problem::BodyFailed) => "ended without a stored result, because its body returned `Err`.".to_owned(),
        Some(Problem::NoDatabase) => {
            "has `remember` but no `database`, so this test cannot check it. Leave that call out.".to_owned()
        }
        Some(Problem::Error(LockError::Conflict { .. })) => {
            "got `Conflict`, because its request has changed, so retries of deployed requests would get 422. Undo the \
             edit of its parameters. A new parameter must come last, and be an `Option`. If there was no edit, give the \
             test's calls constant values and different ids."
                .to_owned()
        }
        Some(Problem::Error(error @ LockError::Unreadable { .. })) => format!(
            "got `Unreadable`, so retries of deployed requests would get 500. Make the result's type read the old \
             result, or undo the edit. The error: {error}"
        ),
        Some(Problem::Error(error)) => format!("ended without a stored result: {error}"),
    })
}

fn lost_locks(entry: &Entry, call: &CallsOfKey) -> Option<String> {
    let lost = listed(entry.locks.difference(&call.locks))?;
    Some(format!(
        "no longer locks {lost}, so old and new replicas would not exclude each other. Restore that lock key. \
         {IF_DELIBERATE}, and then delete only that lock key from the entry."
    ))
}

/// Returns the problem of entries that no call has found.
pub(super) fn of_unused(recorded: &Entries, observed: &Observed) -> Option<String> {
    let is_used = |key: &String, entry: &Entry| match observed.calls.get(key) {
        None => false,
        // A call with a problem has its own message.
        Some(call) if entry.record.is_some() => call.has_replayed || call.problem.is_some(),
        Some(call) => call.is_job,
    };
    let unused = recorded.iter().filter(|(key, entry)| !is_used(key, entry));
    let unused = listed(unused.map(|(key, _)| key))?;
    let new = new_keys(recorded, observed);

    Some(format!(
        "No call has replayed or used {unused}.{new} After such an edit, a retry pays twice, or a job runs again. Restore \
         the key. {IF_DELIBERATE}, and then delete that entry. If no key was edited, check the test: a call may be \
         missing, have today's date or a random value in its key, or use another manager or database, or two tests may \
         share the file."
    ))
}

/// Adds the new keys to a failure of the calls, because an edited key runs a body that would have been skipped.
pub(super) fn of_failure(failure: String, recorded: &Entries, observed: &Observed) -> String {
    let new = new_keys(recorded, observed);
    if new.is_empty() || recorded.is_empty() {
        return failure;
    }
    format!(
        "{failure}\n {new} If you have edited their template, restore it, or a retry pays twice."
    )
}

fn new_keys(recorded: &Entries, observed: &Observed) -> String {
    let new = observed
        .calls
        .keys()
        .filter(|key| !recorded.contains_key(*key));
    listed(new).map_or_default(|keys| format!(" These keys are new: {keys}."))
}

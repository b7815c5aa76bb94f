//! Compares the calls of a replay test with its file and the table, and explains each difference.

use std::collections::BTreeSet;
use std::time::Duration;

use super::fields;
use super::file::{Entries, Entry, RESULT};
use crate::context::replay_log::{CallsOfKey, Observed, Problem};
use crate::database::test_table::Records;
use crate::error::LockError;
use crate::util::fmt::{Escaped, HumanDuration};

const IF_DELIBERATE: &str =
    "If the change is deliberate, follow the library's docs/operations/rollouts.md";

fn listed<'a>(keys: impl Iterator<Item = &'a String>) -> Option<String> {
    let keys: Vec<_> = keys.map(|key| format!("`{}`", Escaped(key))).collect();
    (!keys.is_empty()).then(|| keys.join(", "))
}

/// Returns what is wrong with the calls that were made.
pub(super) fn of_calls(recorded: &Entries, observed: &Observed, records: &Records) -> Vec<String> {
    let mut problems = Vec::new();
    for (key, call) in &observed.calls {
        let has_result = records.get(key).is_some_and(|it| it.starts_with(RESULT));
        let entry = recorded.get(key);
        let found = [
            outcome(call, has_result),
            entry.and_then(|entry| lost_locks(entry, call)),
            entry.and_then(|entry| shorter_remember(entry, call)),
            entry.and_then(|entry| other_schedule(entry, call)),
            unrecorded_fields(key, observed, records),
        ];
        for problem in found.into_iter().flatten() {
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
        None if call.schedule.is_some() || has_result => return None,
        None => "ended without a stored result, because it was stopped, its value cannot be stored, or it uses another \
                 database."
            .to_owned(),
        Some(Problem::BodyFailed) => "ended without a stored result, because its body returned `Err`.".to_owned(),
        Some(Problem::NoDatabase) => {
            "has `remember` but no `database`, so this test cannot check it. Leave that call out.".to_owned()
        }
        Some(Problem::Error(LockError::Conflict { .. })) => {
            "got `Conflict`, because its request has changed, so retries of deployed requests would get 422. Undo the \
             edit of its parameters, or of a field in their types. A new parameter must come last, and be an `Option`. \
             A new field must be an `Option`, because `#[serde(default)]` does not help in a request. A renamed field \
             needs `#[serde(rename = \"old_name\")]`, and a removed one has to stay. If there was no edit, give the \
             test's calls constant values and different ids, and list what changes between retries, such as a \
             timestamp, in `ignore`."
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
    let of_every_call = entry.locks_of_every_call.clone().unwrap_or_default();
    let lost = &(&entry.locks - &call.locks) | &(&of_every_call - &call.locks_of_every_call);
    let lost = listed(lost.iter())?;
    Some(format!(
        "no longer locks {lost}, so old and new replicas would not exclude each other. Restore that lock key. \
         {IF_DELIBERATE}, and then delete only that lock key from the entry: from \
         `locks_of_every_call` if some calls still take it, and otherwise from `locks` too. Do the same if you have only added a call that takes fewer locks, \
         such as a stored cart's retry."
    ))
}

fn shorter_remember(entry: &Entry, call: &CallsOfKey) -> Option<String> {
    let recorded = entry.remember_ms?;
    let now = call.remember_ms.filter(|now| *now < recorded)?;
    let [recorded, now] = [recorded, now].map(|it| HumanDuration(Duration::from_millis(it)));
    Some(format!(
        "has a `remember` of {now} instead of {recorded}, so a later retry would pay twice. Restore it. If no client \
         retries after {now}, delete `remember_ms` and the comma before it from the entry."
    ))
}

fn other_schedule(entry: &Entry, call: &CallsOfKey) -> Option<String> {
    let recorded = entry.schedule.as_ref()?;
    let is_other = |now: &&String| without_periods(now) != without_periods(recorded);
    let now = call.schedule.as_ref().filter(is_other)?;
    Some(format!(
        "has the schedule `{}` instead of `{}`, so a run can be repeated or skipped. Restore it. If the change is \
         deliberate, follow \"Change a schedule\" in the library's docs/operations/rollouts.md, and then delete \
         `schedule` and the comma before it from the entry.",
        Escaped(now),
        Escaped(recorded)
    ))
}

/// Returns the schedules of a job's copies. Another period of `every` neither repeats nor skips a run, so it is left out.
fn without_periods(schedules: &str) -> BTreeSet<&str> {
    let each = schedules.split(" and ");
    each.map(|it| {
        if it.starts_with("every ") {
            "every"
        } else {
            it
        }
    })
    .collect()
}

fn unrecorded_fields(key: &str, observed: &Observed, records: &Records) -> Option<String> {
    let call = observed.calls.get(key)?;
    let calls = observed.calls.iter();
    let of_function = calls.filter(|(_, other)| other.function == call.function);
    let all: Vec<_> = of_function.filter_map(|it| records.get(it.0)).collect();
    let fields = fields::unrecorded(call.replayed.as_ref()?, records.get(key)?, &all);
    Some(format!(
        "replays a value with the field {}, which no recorded result of its function has. If you have renamed a field, \
         restore its name with `#[serde(rename = \"old_name\")]`. If it is new, keep this call, which replays its \
         default, and add a call with a new id whose result fills it, so that this test sees its later edits. If no call \
         can return such a value any more, add the field to the JSON in this entry's `record`.",
        listed(fields.iter())?
    ))
}

/// Returns the problem of entries that no call has found.
pub(super) fn of_unused(recorded: &Entries, observed: &Observed) -> Option<String> {
    let is_used = |key: &String, entry: &Entry| {
        let call = observed.calls.get(key);
        // A call with a problem has its own message.
        let has_replayed = call.is_some_and(|it| it.replayed.is_some() || it.problem.is_some());
        // An entry of version 1 has no schedule.
        let is_job = entry.record.is_none() && (entry.schedule.is_some() || !entry.is_plain_lock);
        (entry.record.is_none() || has_replayed)
            && (!is_job || call.is_some_and(|it| it.schedule.is_some()))
            && (!entry.is_plain_lock || observed.plain_locks.contains(key))
    };
    let unused = recorded.iter().filter(|(key, entry)| !is_used(key, entry));
    let unused = listed(unused.map(|(key, _)| key))?;
    let new = new_keys(recorded, observed);

    Some(format!(
        "No call has replayed or used {unused}.{new} After such an edit, a retry pays twice, a job runs again, or old \
         and new replicas do not exclude each other. Restore the key. {IF_DELIBERATE}, and then delete that entry. If no \
         key was edited, check the test: a call may be missing, have today's date or a random value in its key, use \
         another manager or database, or be spawned by a body that the replay has skipped, or two tests may share the \
         file. If a plain lock is now taken by a payment, inside another lock, or only when a result is fresh, delete \
         its entry."
    ))
}

/// Adds the new keys to a failure of the calls, because an edited key runs a body that would have been skipped.
pub(super) fn of_failure(failure: String, recorded: &Entries, observed: &Observed) -> String {
    let new = new_keys(recorded, observed);
    if new.is_empty() || recorded.is_empty() {
        return failure;
    }
    format!(
        "{failure}\n {new} If you have edited their template, restore it, or a retry pays twice. A new call does not \
         see the writes of recorded calls, which skip their bodies."
    )
}

fn new_keys(recorded: &Entries, observed: &Observed) -> String {
    let keys = observed.calls.keys().chain(&observed.plain_locks);
    let new = keys.filter(|key| !recorded.contains_key(*key));
    listed(new).map_or_default(|keys| format!(" These keys are new: {keys}."))
}

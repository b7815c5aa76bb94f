//! Records calls for `assert_replays`. With any other manager, these functions do nothing.

use std::collections::BTreeSet;

use crate::context::TestMode;
use crate::context::replay_log::{CallsOfKey, Problem, Reserialized};
use crate::lease::current;
use crate::manager::{LockRequest, ManagerInner};
use crate::options::{Body, LockOptions, Plan, Storage, Work};
use crate::schedule::Schedule;
use crate::util::mutex::Locked;

/// Records the keys and the settings of a call.
pub(super) fn begin(manager: &ManagerInner, options: &LockOptions) {
    let Some(TestMode::Replay(log)) = &manager.context.test_mode else {
        return;
    };
    let enclosing = current::all();
    let enclosing = enclosing.iter().rev().map(|lease| &lease.inner().plan);

    // The function's other attributes count too, and are a job's only way to take more locks.
    let stacked = enclosing.clone().take_while(|it| it.body != Body::Code);
    let stacked = stacked.filter(|outer| outer.lock.permits.is_none());
    let own = options.keys.iter().filter(|_| options.permits.is_none());
    let keys = stacked.flat_map(|it| &it.lock.keys).chain(own);
    let mut locks: BTreeSet<_> = keys.map(|it| it.as_str().to_owned()).collect();

    let mut observed = log.locked();
    if !options.is_job() && options.remember.is_none() {
        // The innermost attribute records the locks of the whole function.
        let is_plain_attribute =
            |it: &Plan| it.body != Body::Code && matches!(it.work, Work::Plain);
        if options.body == Body::Code && enclosing.clone().all(is_plain_attribute) {
            observed.plain_locks.extend(locks);
        }
        return;
    }
    let key = options.first_key().as_str().to_owned();
    if enclosing.clone().any(|outer| outer.stored().is_some()) {
        observed.inner.insert(key);
        return;
    }

    locks.remove(&key);
    let call = observed.calls.entry(key).or_insert_with(|| CallsOfKey {
        locks_of_every_call: locks.clone(),
        ..CallsOfKey::default()
    });
    call.locks_of_every_call.retain(|it| locks.contains(it));
    call.locks.extend(locks);
    call.function = options.name;
    call.schedule = match (call.schedule.take(), schedule(options)) {
        (Some(known), Some(own)) if !known.contains(&own) => Some(format!("{known} and {own}")),
        (known, own) => known.or(own),
    };
    let remember = options.remember.iter().map(|it| it.ttl.as_millis());
    let remember = remember.filter_map(|it| u64::try_from(it).ok());
    call.remember_ms = remember.chain(call.remember_ms).min();
    if !options.is_job() && options.storage == Storage::Nodes {
        call.problem = Some(Problem::NoDatabase);
    }
}

/// Describes a job's schedule. The text is part of the file's format.
fn schedule(options: &LockOptions) -> Option<String> {
    if let Some(timetable) = options.cron.as_deref() {
        return Some(format!("cron {}", timetable.as_ref().ok()?.calendar));
    }
    Some(match options.schedule? {
        Schedule::Every(period) => format!("every {}", humantime::format_duration(period)),
        Schedule::Tick(_) | Schedule::Cron(_) => "tick".to_owned(),
    })
}

/// Records the value that a call with a stored result has replayed, or why it has none.
pub(super) fn end(request: &LockRequest, replayed: &dyn Fn() -> Result<Reserialized, Problem>) {
    let options = &request.options;
    if options.remember.is_some()
        && let Ok(manager) = request.find_manager()
        && let Some(TestMode::Replay(log)) = &manager.context.test_mode
        && let Some(call) = log.locked().calls.get_mut(options.first_key().as_str())
    {
        match replayed() {
            Ok(value) => call.replayed = Some(value),
            Err(problem) => _ = call.problem.get_or_insert(problem),
        }
    }
}

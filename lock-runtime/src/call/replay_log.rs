//! Records calls for `assert_replays`. With any other manager, these functions do nothing.

use crate::context::TestMode;
use crate::context::replay_log::Problem;
use crate::lease::current;
use crate::manager::{LockRequest, ManagerInner};
use crate::options::{Body, LockOptions, Storage};
use crate::util::mutex::Locked;

/// Records the key and the locks of a job, or of a call with a stored result.
pub(super) fn begin(manager: &ManagerInner, options: &LockOptions) {
    let Some(TestMode::Replay(log)) = &manager.context.test_mode else {
        return;
    };
    if !options.is_job() && options.remember.is_none() {
        return;
    }
    let key = options.first_key().as_str().to_owned();
    let enclosing = current::all();
    let enclosing = enclosing.iter().rev().map(|lease| &lease.inner().plan);
    let mut observed = log.locked();
    if enclosing.clone().any(|outer| outer.stored().is_some()) {
        observed.inner.insert(key);
        return;
    }

    let call = observed.calls.entry(key.clone()).or_default();
    call.is_job = options.is_job();
    if !call.is_job && options.storage == Storage::Nodes {
        call.problem = Some(Problem::NoDatabase);
    }

    // The function's other attributes count too, and are a job's only way to take more locks.
    let stacked = enclosing.take_while(|outer| outer.body != Body::Code);
    let stacked = stacked.filter(|outer| outer.lock.permits.is_none());
    let keys = stacked.flat_map(|it| &it.lock.keys).chain(&options.keys);
    let keys = keys.map(|it| it.as_str().to_owned());
    call.locks.extend(keys.filter(|it| *it != key));
}

/// Records that a call with a stored result has replayed it, or why it has none.
pub(super) fn end(request: &LockRequest, replayed: impl FnOnce() -> Result<(), Problem>) {
    let options = &request.options;
    if options.remember.is_some()
        && let Ok(manager) = request.find_manager()
        && let Some(TestMode::Replay(log)) = &manager.context.test_mode
        && let Some(call) = log.locked().calls.get_mut(options.first_key().as_str())
    {
        match replayed() {
            Ok(()) => call.has_replayed = true,
            Err(problem) => _ = call.problem.get_or_insert(problem),
        }
    }
}

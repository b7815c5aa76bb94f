//! Detects calls that would read the stored values of another key or another function.

use crate::error::LockError;
use crate::manager::ManagerInner;
use crate::node::is_alias;
use crate::options::Plan;
use crate::telemetry::{SETTING_LINES, log};
use crate::util::mutex::Locked;

/// The number of entries at which a manager forgets which function used each key.
const MAX_KEYS: usize = 1024;

/// Checks a job, or a call with `remember` or `fenced`, for a key of the form `{L}`, which shares its stored values
/// with the key `L`. Their Redis keys cannot change, because they name stored data. Fails if the braces came from
/// an argument in the attribute's key template, and otherwise warns.
pub(super) fn check_braces(plan: &Plan, prefix: &str, is_from_data: bool) -> Result<(), LockError> {
    if !(plan.is_job() || plan.stored().is_some() || plan.lock.fenced) {
        return Ok(());
    }
    let name = plan.lock.name;
    let mut all = plan.lock.keys.iter();
    let Some(key) = all.find(|key| is_alias(key.as_str(), prefix)) else {
        return Ok(());
    };
    if is_from_data {
        let reason = "an argument has put it in braces, so it would get the values of another key; \
                      remove them, or begin the template with text";
        return Err(LockError::invalid_key(key, reason));
    }
    if SETTING_LINES.may_log(name, "braces").is_some() {
        log!(
            warn,
            name,
            "a key in braces shares its stored values with the same key without them; use only one of the two"
        );
    }
    Ok(())
}

/// Warns if another function with `remember` has used the same key. The registry cannot see a key from a constant or
/// the builder API.
pub(super) fn check_functions(manager: &ManagerInner, plan: &Plan) {
    if plan.stored().is_none() {
        return;
    }
    let name = plan.lock.name;
    let other = {
        let mut names = manager.remember_key_users.locked();
        if names.len() >= MAX_KEYS {
            names.clear();
        }
        names.insert(plan.lock.key.digest(), name)
    };
    if let Some(other) = other.filter(|other| *other != name)
        && SETTING_LINES.may_log(name, "shared result").is_some()
    {
        log!(
            warn,
            name,
            other,
            "two functions with remember share a key, so one may return the result of the other; give each function its own idempotency key, or give both the same `name` if they do the same work"
        );
    }
}

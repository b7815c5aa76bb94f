//! Prepares the command's environment variables.
//!
//! Without `--pass-nodes`, this removes `LOCK_NODES`, `LOCK_PASSWORD`, and each variable with `LOCK` or `REDIS` in its
//! name whose value is a password from `LOCK_NODES`. `LOCK_DATABASE` is removed in any case if it contains `:`, `=` or
//! `@`. A malicious command can still read all of them from `/proc`. With several keys, `LOCK_KEY` is the
//! alphabetically first.

use std::env;
use std::process::Command;

use lock_runtime::Lease;
use percent_encoding::percent_decode_str;

/// Sets the variables that describe the lease. Those that do not apply are removed, because an outer `lockctl` may have
/// set them for its own lock.
pub(super) fn describe_lease(command: &mut Command, lease: &Lease, has_permits: bool) {
    command.env("LOCK_KEY", lease.key());
    if has_permits {
        command.env("LOCK_PERMIT", lease.permit().to_string());
    } else {
        command.env_remove("LOCK_PERMIT");
    }
    match lease.fence() {
        Some(fence) => command.env("LOCK_FENCE", fence.to_string()),
        None => command.env_remove("LOCK_FENCE"),
    };
    match lease.due() {
        Some(due) => command.env(
            "LOCK_DUE",
            humantime::format_rfc3339_seconds(due).to_string(),
        ),
        None => command.env_remove("LOCK_DUE"),
    };
}

/// Removes `LOCK_NODES` and `LOCK_PASSWORD` from the command's environment, along with variables that a deployment
/// manifest appears to have used to fill in the nodes' passwords.
pub(super) fn hide_passwords(command: &mut Command) {
    let urls = urls(env::var("LOCK_NODES").unwrap_or_default());
    // A value that comes from a file may end with a line break.
    let is_password = |value: &str| has_password(&urls, value.trim_end_matches(['\r', '\n']));
    command.env_remove("LOCK_NODES").env_remove("LOCK_PASSWORD");
    for (name, value) in env::vars_os() {
        // Remove only variables with `LOCK` or `REDIS` in their names, because the command's own database may use the
        // same password.
        let is_ours = ["LOCK", "REDIS"]
            .iter()
            .any(|word| name.to_string_lossy().contains(word));
        if is_ours && value.to_str().is_some_and(is_password) {
            command.env_remove(name);
        }
    }
}

/// Converts a JSON array of URLs to an unescaped, comma-separated list. Any other input is returned unchanged.
fn urls(nodes: String) -> String {
    // Quotes may surround a JSON list.
    let list = nodes.trim().trim_matches(['"', '\'']);
    serde_json::from_str::<Vec<String>>(list).map_or(nodes, |urls| urls.join(","))
}

/// Returns whether `password` appears in the credentials of `urls`, or as the value of a password option. Both
/// its percent-encoded and its decoded form match, because a variable can hold either.
fn has_password(urls: &str, password: &str) -> bool {
    let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let login = format!(":{password}@");
    let mut options = urls.split(['?', '&', ',']).filter_map(|option| {
        let (name, given) = option.split_once('=')?;
        matches!(name, "pass" | "sentinel_password" | "sentinelPassword").then_some(given)
    });
    let is_given = |given: &str| {
        // In the query string of a Unix socket URL, `+` encodes a space.
        given == password
            || [given, &given.replace('+', " ")]
                .iter()
                .any(|it| decoded(it) == password)
    };
    urls.contains(&login)
        || decoded(urls).contains(&login)
        || options.any(|given| {
            is_given(given) || is_given(given.trim_end().trim_end_matches(['"', '\'', ']']))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_spellings_of_a_sentinel_password_are_recognized() {
        for url in [
            "redis+sentinel://host/group?sentinel_password=secret",
            "redis-sentinel://host?sentinelServiceName=group&sentinelPassword=secret",
        ] {
            assert!(has_password(url, "secret"), "{url}");
            assert!(!has_password(url, "group"), "{url}");
        }
    }
}

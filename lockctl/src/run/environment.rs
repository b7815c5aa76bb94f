//! The variables of the command.

use std::env;
use std::process::Command;

use lock_runtime::Lease;
use percent_encoding::percent_decode_str;

/// Removes the variables that this lease lacks, because an outer `lockctl` may have set them for its own lock.
pub(super) fn describe_lease(command: &mut Command, lease: &Lease, has_permits: bool) {
    command.env("LOCK_KEY", lease.key());
    if has_permits {
        command.env("LOCK_PERMIT", lease.permit().to_string());
        command.env_remove("LOCK_FENCE");
    } else {
        command.env("LOCK_FENCE", lease.fence().to_string());
        command.env_remove("LOCK_PERMIT");
    }
    match lease.due() {
        Some(due) => command.env(
            "LOCK_DUE",
            humantime::format_rfc3339_seconds(due).to_string(),
        ),
        None => command.env_remove("LOCK_DUE"),
    };
}

/// Removes `LOCK_NODES`, and the variables from which a manifest has filled in its passwords.
pub(super) fn hide_passwords(command: &mut Command) {
    let urls = urls(env::var("LOCK_NODES").unwrap_or_default());
    // A value that comes from a file may end with a line break.
    let is_password = |value: &str| has_password(&urls, value.trim_end_matches(['\r', '\n']));
    command.env_remove("LOCK_NODES").env_remove("LOCK_PASSWORD");
    for (name, value) in env::vars_os() {
        // The database of the command may have the same password.
        let is_ours = ["LOCK", "REDIS"]
            .iter()
            .any(|word| name.to_string_lossy().contains(word));
        if is_ours && value.to_str().is_some_and(is_password) {
            command.env_remove(name);
        }
    }
}

/// The URLs of a JSON list without its escapes, or else the list as it is written.
fn urls(nodes: String) -> String {
    // Quotes may surround a JSON list.
    let list = nodes.trim().trim_matches(['"', '\'']);
    serde_json::from_str::<Vec<String>>(list).map_or(nodes, |urls| urls.join(","))
}

/// A variable can have the password with or without its percent escapes.
fn has_password(urls: &str, password: &str) -> bool {
    let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let login = format!(":{password}@");
    let mut options = urls.split(['?', '&', ',']).filter_map(|option| {
        let (name, given) = option.split_once('=')?;
        matches!(name, "pass" | "sentinel_password").then_some(given)
    });
    let is_given = |given: &str| {
        // In the options of a Unix socket, a plus is a space.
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

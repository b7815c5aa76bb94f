//! Collects facts about a server for `check`, over the same connection that locks use. The commands are cheap and
//! change no keys.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use redis::{FromRedisValue, Value};

use super::facts::{Facts, Missing, Security};
use super::replicas;
use crate::node::redis::commands::NOTHING;
use crate::node::redis::config::{Endpoint, ServerConfig};
use crate::node::redis::connection::Address;
use crate::node::redis::info::read_info;
use crate::node::redis::keys;
use crate::node::redis::keys::key_rule;
use crate::node::redis::server::Server;
use crate::node::redis::unexpected::{NOT_REDIS, not_redis};
use crate::node::{NodeError, ServerErrorKind};

/// The number of `PING`s used to measure the round-trip time.
const PING_COUNT: usize = 5;

/// The response to one command, or the error that the server returned for it.
type Answer = Result<Value, NodeError>;

/// Collects a server's latency, settings and permissions. In a Cluster, `slot` is one of the slots that the server
/// owns.
pub(in crate::node::redis) async fn diagnose(
    server: &Server,
    slot: Option<u16>,
) -> Result<Facts, NodeError> {
    let mut ping = redis::pipe();
    ping.cmd("PING");
    let mut round_trips = [Duration::ZERO; PING_COUNT];
    for round_trip in &mut round_trips {
        let sent = Instant::now();
        server.send_each(&ping).await?;
        *round_trip = sent.elapsed();
    }
    round_trips.sort_unstable();

    let mut pipeline = redis::pipe();
    pipeline.cmd("INFO");
    for name in ["appendfsync", "save"] {
        pipeline.cmd("CONFIG").arg("GET").arg(name);
    }
    let mut answers = server.send_each(&pipeline).await?.into_iter();
    let mut next = || answers.next().unwrap_or_else(|| Err(not_redis()));
    let info = parse_response::<String>(next()).map(|info| read_info(&info));
    let mut setting = || {
        let setting = parse_response::<HashMap<String, String>>(next())?;
        setting
            .into_values()
            .next()
            .ok_or_else(|| "the server does not report it".into())
    };
    let appendfsync = setting();
    let save = setting();

    let lock = probe_key(&server.config.prefix, slot);
    let has_jobs = has_jobs(server, &lock).await?;
    let (missing, refuses_writes) = try_commands(server, &lock).await?;
    Ok(Facts {
        round_trip: round_trips[PING_COUNT / 2],
        voting: server.voting_state().await?,
        security: security(&server.config, &server.address),
        needs_replicas: server.config.replicas,
        evicting_replicas: replicas::evicting(server, slot).await,
        info,
        appendfsync,
        save,
        missing,
        has_jobs,
        refuses_writes,
        no_tracking: server.tracks.as_ref().err().map(Arc::clone),
    })
}

/// The hashes of `acquire_job.lua` and `acquire_result.lua` in this version and in the last release, which may share a
/// server with it.
const JOB_SCRIPTS: [&str; 4] = [
    "81761bd392c0bbf92971b61118f55a6bcc55e90e",
    "9b84eb9d35efab59a0f464a335823f89ca1a39a7",
    "e31c109ee140b1d58713b257e998c5eca0dba6d2",
    "8850bd213858a7160188aa5aa6ac07e00e943760",
];

/// Returns whether jobs or `remember` have used this server, judging by whether one of their scripts is cached.
///
/// Each script is called with one key and no arguments, so it fails without changing anything. The key is needed
/// because some managed services reject a script call without one.
async fn has_jobs(server: &Server, lock: &str) -> Result<bool, NodeError> {
    let mut pipeline = redis::pipe();
    for script in JOB_SCRIPTS {
        pipeline.cmd("EVALSHA").arg(script).arg(1).arg(lock);
    }
    let answers = server.send_each(&pipeline).await?;
    let has_run = |answer: &Answer| match answer {
        Err(NodeError::Server(error)) => {
            error.kind == ServerErrorKind::Other && error.text.starts_with("ERR")
        }
        _ => false,
    };
    Ok(answers.iter().any(has_run))
}

fn parse_response<T: FromRedisValue>(answer: Answer) -> Result<T, Arc<str>> {
    redis::from_redis_value(answer.map_err(NodeError::into_text)?).map_err(|_| NOT_REDIS.into())
}

fn security(config: &ServerConfig, server: &Address) -> Security {
    let is_local = |address: &Address| match address {
        Address::Unix(_) => true,
        Address::Tcp(host, _) => {
            let address = host.parse::<IpAddr>();
            host == "localhost" || address.is_ok_and(|address| address.is_loopback())
        }
    };
    let hosts = match &config.endpoint {
        Endpoint::Server(address) => std::slice::from_ref(address),
        Endpoint::Sentinels(sentinels) => &sentinels.hosts,
        Endpoint::Cluster(hosts) => hosts,
    };
    if config.tls.is_some() {
        Security::Tls
    } else if is_local(server) && hosts.iter().all(is_local) {
        Security::Local
    } else {
        Security::Plain
    }
}

/// Returns the missing commands and permissions, and the server's error if it rejects writes.
///
/// Redis checks permissions before it executes a command, so the commands are sent in a form that changes no keys.
async fn try_commands(
    server: &Server,
    lock: &str,
) -> Result<(Vec<Missing>, Option<Arc<str>>), NodeError> {
    let config = &*server.config;
    let fence = keys::fence(lock);
    let mut commands = redis::pipe();
    let mut tried = Vec::new();
    // Adds a command to the pipeline. `key` is the key that the command needs permission to access.
    let mut try_one = |name: &'static str, key: Option<&str>, arguments: &[&str]| {
        let mut words = name.split('|');
        let command = commands.cmd(&words.next().unwrap_or_default().to_uppercase());
        command.arg(words.collect::<Vec<_>>()).arg(arguments);
        tried.push((name, key.map(|key| key_rule(&config.prefix, key))));
    };
    for key in [lock, &*fence] {
        try_one("get", Some(key), &[key]);
        // The key does not exist, so `XX` sets nothing.
        try_one("set", Some(key), &[key, "", "XX", "PX", "1"]);
    }
    let key = Some(lock);
    try_one("del", key, &[lock]);
    try_one("pttl", key, &[lock]);
    try_one("pexpire", key, &[lock, "1"]);
    try_one("eval", key, &[NOTHING.source, "1", lock]);
    if server.loads_scripts {
        try_one("evalsha", key, &[NOTHING.hash(), "1", lock]);
    }
    try_one("script|load", None, &[NOTHING.source]);
    try_one("client|caching", None, &["NO"]);
    try_one("time", None, &[]);
    if config.replicas > 0 {
        try_one("wait", None, &["0", "1"]);
    }
    if config.cluster_refresh.is_some() {
        try_one("cluster|info", None, &[]);
        // `ASKING` applies to the next command on the connection, so it must not be the last in this pipeline.
        try_one("asking", None, &[]);
    }
    try_one("ping", None, &[]);
    let mut all_missing = Vec::new();
    let mut refuses_writes = None;
    for ((name, key_rule), answer) in tried.into_iter().zip(server.send_each(&commands).await?) {
        let Err(NodeError::Server(error)) = answer else {
            continue;
        };
        match missing(&error.kind, name, key_rule) {
            Some(missing) if all_missing.contains(&missing) => {}
            Some(missing) => all_missing.push(missing),
            None if name == "set" && !is_redirect(&error.kind) => {
                refuses_writes.get_or_insert_with(|| Arc::clone(&error.text));
            }
            None => {}
        }
    }
    Ok((all_missing, refuses_writes))
}

/// Returns an unused key for testing permissions. The key hashes to `slot`, unless the prefix has a hash tag.
fn probe_key(prefix: &str, slot: Option<u16>) -> String {
    let probe = [prefix, keys::PROBE].concat();
    match slot {
        Some(slot) if keys::tag(&probe).is_none() => keys::numbered(&format!("{probe}:"), slot),
        _ => probe,
    }
}

/// Returns whether the error means that the key's slot has moved or is migrating.
fn is_redirect(kind: &ServerErrorKind) -> bool {
    matches!(
        kind,
        ServerErrorKind::Moved(_) | ServerErrorKind::Ask(_) | ServerErrorKind::TryAgain
    )
}

fn missing(kind: &ServerErrorKind, command: &str, key_rule: Option<String>) -> Option<Missing> {
    let rule = match kind {
        ServerErrorKind::UnknownCommand => return Some(Missing::Command(command.into())),
        ServerErrorKind::CommandNotPermitted => None,
        ServerErrorKind::KeyNotPermitted => key_rule,
        _ => return None,
    };
    Some(Missing::Permission(
        rule.unwrap_or_else(|| ["+", command].concat()).into(),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hashes_of_the_scripts_for_jobs_and_results_are_listed() {
        use crate::node::redis::commands::{ACQUIRE_JOB, ACQUIRE_RESULT};
        for hash in [ACQUIRE_JOB.hash(), ACQUIRE_RESULT.hash()] {
            assert!(
                JOB_SCRIPTS.contains(&hash),
                "a script has changed: add {hash}, and keep the hash of the last release"
            );
        }
    }

    #[test]
    fn the_probed_key_is_in_a_slot_of_the_server() {
        for prefix in ["", "shop:", "a{b", "a}b", "{}x", "}{"] {
            for slot in [0, 1, 5460, 16_383] {
                let probe = probe_key(prefix, Some(slot));
                assert_eq!(keys::slot(&probe), slot, "{probe}");
            }
        }
        // All keys with this prefix are in one slot.
        let tagged = probe_key("{shop}:", Some(7));
        assert_eq!(tagged, probe_key("{shop}:", None));
    }

    #[test]
    fn special_characters_of_the_prefix_are_escaped() {
        assert_eq!(key_rule("shop:{eu}", "shop:{eu}x"), "~shop:{eu}*");
        assert_eq!(key_rule("shop:", "{shop:x}:fence"), "~{shop:*");
        assert_eq!(key_rule(r"a*b?[c]\", r"a*b?[c]\x"), r"~a\*b\?\[c\]\\*");
    }

    /// The error messages come from Redis 6.2, 7.0 and 7.4.
    #[test]
    fn missing_permissions_are_shown_as_acl_rules() {
        let permission = |rule: &str| Some(Missing::Permission(rule.into()));
        for (reason, expected) in [
            (
                "NOPERM this user has no permissions to run the 'set' command or its subcommand",
                permission("+set"),
            ),
            (
                "NOPERM User locks has no permissions to run the 'set' command",
                permission("+set"),
            ),
            (
                "NOPERM this user has no permissions to access one of the keys used as arguments",
                permission("~shop:*"),
            ),
            (
                "NOPERM No permissions to access a key",
                permission("~shop:*"),
            ),
            (
                "ERR unknown command 'SET'",
                Some(Missing::Command("set".into())),
            ),
            (
                "OOM command not allowed when used memory > 'maxmemory'.",
                None,
            ),
        ] {
            let found = missing(
                &ServerErrorKind::read(reason),
                "set",
                Some("~shop:*".to_owned()),
            );
            assert_eq!(found, expected, "{reason}");
        }
    }
}

//! Builds the Redis commands and script calls for lock requests.

pub(in crate::node) mod encoder;
pub(super) mod responses;
pub(in crate::node) mod server_error;

use std::sync::LazyLock;
use std::time::Duration;

use super::keys;
use crate::node::{
    Action, Fence, Lookup, MAX_AHEAD, NodeCommand, RecordValidity, ResultLookup, StoredValue,
};
use encoder::Packed;

/// A Lua script, which can be called by its hash (`EVALSHA`) or with its source (`EVAL`).
pub(super) struct Script {
    pub(super) source: &'static str,
    hash: LazyLock<String>,
}

impl Script {
    pub(super) fn hash(&self) -> &str {
        &self.hash
    }

    /// The first two words of a command that calls this script.
    pub(super) fn words(&self, sends_source: bool) -> (&'static str, &str) {
        if sends_source {
            ("EVAL", self.source)
        } else {
            ("EVALSHA", self.hash())
        }
    }

    /// Starts an `EVAL` or `EVALSHA` command for this script. The caller appends the keys and arguments.
    fn call(&self, sends_source: bool) -> Packed {
        let (name, script) = self.words(sends_source);
        let mut command = command(name);
        command.arg(script);
        command
    }
}

/// Defines a static [`Script`] for each file, prepending the helpers from `scripts/shared` that are listed after
/// `with`.
macro_rules! scripts {
    ($($name:ident = $file:literal $(with $($shared:literal),+)?;)+) => {$(
        pub(super) static $name: Script = Script {
            source: concat!(
                $($(include_str!(concat!("../scripts/shared/", $shared, ".lua")),)+)?
                include_str!(concat!("../scripts/", $file))
            ),
            hash: LazyLock::new(|| redis::Script::new($name.source).get_hash().to_owned()),
        };
    )+};
}

scripts! {
    ACQUIRE = "acquire.lua";
    ACQUIRE_FENCED = "acquire_fenced.lua" with "keys", "take";
    ACQUIRE_JOB = "acquire_job.lua" with "keys", "take", "record";
    ACQUIRE_RESULT = "acquire_result.lua" with "keys", "take", "result";
    FORCE_RELEASE = "force_release.lua" with "keys";
    MARK = "mark.lua" with "keys", "result";
    NATIVE_RELEASE = "native_release.lua";
    NOTHING = "nothing.lua";
    PAUSE = "pause.lua" with "keys";
    RAISE_FENCE = "raise_fence.lua" with "keys", "rewrite";
    REGISTER_WAITER = "register_waiter.lua";
    RELEASE = "release.lua";
    RELEASE_JOB = "release_job.lua" with "keys", "free", "record", "rewrite";
    RELEASE_RESULT = "release_result.lua" with "keys", "free", "result", "rewrite";
    RENEW = "renew.lua";
    UNMARK = "unmark.lua" with "keys";
    UPDATE_RUNS = "update_runs.lua" with "keys";
}

/// The options for encoding a request, which can differ between servers and between attempts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Form {
    /// `SET` supports `NX` together with `GET`.
    pub(super) has_set_nx_get: bool,
    /// Whether to send a script's source instead of its hash, because the server may not have it cached.
    pub(super) sends_source: bool,
    /// Whether a release passes the [waiters key](keys::waiters) in `KEYS`, as some servers require. The server can
    /// then reject the whole release because of that key. Otherwise the key is passed in `ARGV`, and deleting it is
    /// best effort.
    pub(super) declares_waiters: bool,
    /// Set if the request is sent as two commands.
    pub(super) pair: Option<Pair>,
}

impl Form {
    /// Packs the options into a unique number, which identifies the form of a cached encoding.
    pub(super) fn cache_id(self) -> u8 {
        u8::from(self.has_set_nx_get)
            | u8::from(self.sends_source) << 1
            | u8::from(self.declares_waiters) << 2
            | self.pair.map_or(0, |pair| pair as u8 + 1) << 3
    }
}

/// Two commands that are sent together.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pair {
    /// An acquire, followed by `PTTL` to read the lock's remaining TTL.
    Remaining,
    /// A release with `DELEX` (Redis 8.4 and later), followed by `DEL` of the waiters key.
    Delex,
    /// A release with `DELIFEQ` (Valkey 9.0 and later), followed by `DEL` of the waiters key.
    Delifeq,
}

pub(super) fn command_for(request: &NodeCommand, form: Form) -> Packed {
    let key = &*request.owner.key;
    let token = &request.owner.token;
    let (name, condition) = match form.pair {
        None => return single(request, form),
        Some(Pair::Remaining) => {
            let mut commands = single(request, form);
            commands.command("PTTL").arg(key);
            return commands;
        }
        Some(Pair::Delex) => ("DELEX", Some("IFEQ")),
        Some(Pair::Delifeq) => ("DELIFEQ", None),
    };
    let mut commands = command(name);
    commands.arg(key).arg(condition).arg(token);
    commands.command("DEL").arg(keys::waiters_parts(key));
    commands
}

fn single(request: &NodeCommand, form: Form) -> Packed {
    let sends_source = form.sends_source;
    let key = &*request.owner.key;
    let token = &request.owner.token;
    let call = |script: &Script, ttl: Option<Duration>, fence: Option<&Fence>| {
        let mut command = script.call(sends_source);
        command.arg(1 + u64::from(fence.is_some()));
        command
            .arg(key)
            .arg(fence.map(|_| keys::fence(key)).as_deref());
        command.arg(token).arg(ttl.map(whole_millis));
        if let Some(fence) = fence {
            command.arg(fence.token).arg(whole_millis(fence.ttl));
        }
        command
    };
    match &request.action {
        Action::Acquire {
            ttl,
            fence,
            lookup: Some(lookup),
        } => acquire_unless_done(request, *ttl, fence.as_ref(), *lookup, sends_source),

        Action::Acquire {
            ttl, fence: None, ..
        } if form.has_set_nx_get => {
            let mut command = command("SET");
            command.arg(key).arg(token).arg("NX");
            command.arg("PX").arg(whole_millis(*ttl)).arg("GET");
            command
        }
        Action::Acquire {
            ttl, fence: None, ..
        } => call(&ACQUIRE, Some(*ttl), None),
        Action::Acquire { ttl, fence, .. } => call(&ACQUIRE_FENCED, Some(*ttl), fence.as_ref()),
        Action::Renew { ttl, fence, .. } => call(&RENEW, Some(*ttl), fence.as_ref()),
        Action::RaiseFence(fence) => call(&RAISE_FENCE, None, Some(fence)),
        Action::Release {
            keep,
            was_held,
            record,
            ..
        } => release(request, *keep, *was_held, record.as_ref(), form),
        // `Mark` and `Unmark` always send their script's source. Otherwise one could be resent after `NOSCRIPT`, and
        // the other could overtake it.
        Action::Mark {
            token: fence,
            cleared,
            ttl,
        } => {
            let mut command = MARK.call(true);
            command
                .arg(3)
                .arg(key)
                .arg(&*keys::result(key))
                .arg(&*keys::mark(key));
            command
                .arg(token)
                .arg(*fence)
                .arg(whole_millis(*ttl))
                .arg(*cleared);
            command
        }
        Action::Unmark(tokens) => {
            let mut command = UNMARK.call(true);
            command
                .arg(1)
                .arg(&*keys::mark(key))
                .arg(*tokens.start())
                .arg(*tokens.end());
            command
        }
        Action::ReadOwner => {
            let mut command = command("GET");
            command.arg(key);
            command
        }
    }
}

fn acquire_unless_done(
    request: &NodeCommand,
    ttl: Duration,
    fence: Option<&Fence>,
    lookup: Lookup,
    sends_source: bool,
) -> Packed {
    let key = &*request.owner.key;
    let token = &request.owner.token;
    let (script, record) = match lookup {
        Lookup::Job(_) => (&ACQUIRE_JOB, keys::record(key)),
        Lookup::Result(_) => (&ACQUIRE_RESULT, keys::result(key)),
    };
    let mut command = script.call(sends_source);
    command
        .arg(3)
        .arg(key)
        .arg(&*keys::fence(key))
        .arg(&*record);
    command.arg(token).arg(whole_millis(ttl));
    // Without a fencing token, propose 0, which the scripts never store.
    let (fence, fence_ttl) = fence.map_or((0, ttl), |fence| (fence.token, fence.ttl));
    command.arg(fence).arg(whole_millis(fence_ttl));
    match lookup {
        Lookup::Job(job) => {
            command.arg(&*format!("{:020}", job.tick));
            match job.validity {
                RecordValidity::Always => command.arg("always"),
                RecordValidity::For(time) => command.arg(whole_millis(time)),
                RecordValidity::Never => command.arg("never"),
            };
            command.arg(whole_millis(job.retention));
            command.arg(job.is_timestamp.then_some(whole_millis(MAX_AHEAD)))
        }
        Lookup::Result(recall) => {
            let (name, room) = match recall {
                ResultLookup::First { room } => ("first", room),
                // An attempt replaces this variant. If one did not, the node would still check that it is not full.
                ResultLookup::BeforeStoring => ("first", Some(0)),
                ResultLookup::IgnoreResult => ("over", None),
                ResultLookup::Clear => ("clear", None),
            };
            let limit = request.owner.lookup_limit.get();
            command
                .arg(name)
                .arg(limit.map_or(u64::MAX, |limit| limit.bytes as u64));
            command.arg(room.map(|room| room as u64))
        }
    };
    command
}

fn release(
    request: &NodeCommand,
    keep: Option<Duration>,
    was_held: bool,
    record: Option<&StoredValue>,
    form: Form,
) -> Packed {
    let key = &*request.owner.key;
    let token = &request.owner.token;
    let waiters_key = was_held.then(|| keys::waiters_parts(key)).flatten();
    let declared = waiters_key.filter(|_| form.declares_waiters);
    let undeclared = waiters_key.filter(|_| !form.declares_waiters);
    let call = |script: &Script, sends_source: bool, keys: &[&str]| {
        let mut command = script.call(sends_source);
        command.arg(keys.len() as u64 + u64::from(declared.is_some()));
        for key in keys {
            command.arg(*key);
        }
        command.arg(declared).arg(token);
        command
    };
    let mut command;
    match record {
        None => {
            command = call(&RELEASE, form.sends_source, &[key]);
            command.arg(keep.map(whole_millis).or(undeclared.map(|_| 0)));
        }
        // Always send the script's source. Otherwise the first such release on a server would be resent after
        // `NOSCRIPT`, and another request could overtake it.
        Some(StoredValue::Run(stored)) => {
            command = call(&RELEASE_JOB, true, &[key, &keys::record(key)]);
            command
                .arg(&*stored.record.text())
                .arg(whole_millis(stored.left));
        }
        // This script is not preloaded, so its first use on a server is resent after `NOSCRIPT`. The lock stays held
        // until then.
        Some(StoredValue::Result(result)) => {
            let keys = [key, &keys::fence(key), &keys::result(key)];
            command = call(&RELEASE_RESULT, form.sends_source, &keys);
            command.arg(&*result.text());
            command
                .arg(whole_millis(result.left))
                .arg(if result.keeps_lock {
                    2
                } else {
                    u64::from(result.is_chosen)
                });
        }
    }
    command.arg(undeclared);
    command
}

fn command(name: &str) -> Packed {
    let mut command = Packed::default();
    command.command(name);
    command
}

/// Rounds up to whole milliseconds, and to at least 1 because Redis rejects a TTL of 0.
pub(super) fn whole_millis(duration: Duration) -> u64 {
    let fraction = u64::from(duration.subsec_micros().div_ceil(1000));
    let millis = duration.as_secs().saturating_mul(1000);
    millis.saturating_add(fraction).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::testing;

    /// On Redis 7, a plain lock needs one `SET` to acquire and one `EVALSHA` to release.
    #[test]
    fn a_plain_lock_costs_two_short_commands() {
        let owner = testing::owner("order:1");
        let token = String::from_utf8(owner.token.owner().0.to_vec()).expect("digits");
        let words = |request: &NodeCommand| {
            let form = Form {
                has_set_nx_get: true,
                sends_source: false,
                declares_waiters: true,
                pair: None,
            };
            let words =
                redis::parse_redis_value(command_for(request, form).bytes()).expect("an array");
            redis::from_redis_value::<Vec<String>>(words)
                .expect("text")
                .join(" ")
        };
        let acquire = testing::acquire(&owner, Duration::from_secs(30));
        let expected = format!("SET order:1 {token} NX PX 30000 GET");
        assert_eq!(words(&acquire), expected);
        let release = testing::release(&owner, None);
        let hash = RELEASE.hash();
        let flag = "{order:1}:lock-waits";
        let expected = format!("EVALSHA {hash} 2 order:1 {flag} {token}");
        assert_eq!(words(&release), expected);
    }

    #[test]
    fn milliseconds_are_rounded_up_and_never_zero() {
        assert_eq!(whole_millis(Duration::ZERO), 1);
        assert_eq!(whole_millis(Duration::from_nanos(1)), 1);
        assert_eq!(whole_millis(Duration::from_micros(1_001)), 2);
        assert_eq!(whole_millis(Duration::from_millis(500)), 500);
        assert_eq!(whole_millis(Duration::from_micros(1_999_001)), 2_000);
        assert_eq!(whole_millis(Duration::MAX), u64::MAX);
    }
}
